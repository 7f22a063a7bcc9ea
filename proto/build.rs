//! Generates the messages and stubs from `mfs/v1/*.proto` without a protoc, with protox.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

use prost::Message;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=mfs");
    let mut files = fs::read_dir("mfs/v1")?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<Vec<PathBuf>, _>>()?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    let descriptors = protox::compile(files, ["."])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("descriptor.bin"), descriptors.encode_to_vec())?;
    // Most files have none, and a listing has thousands of files.
    tonic_prost_build::configure()
        .bytes(".")
        .boxed(".mfs.v1.Attr.xattrs")
        .compile_fds(descriptors)?;
    Ok(())
}
