//! Which file systems belong to the machine for good, as fstab(5) says: /home or /srv, not a disk that is plugged in.
//!
//! Files that other nodes read without asking are kept open, which makes umount(8) fail, and the kernel does not say when
//! somebody tries. So only on these they are kept for longer than a moment.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::mountinfo::unescape;

/// Options that say it in so many words; mount(8) leaves what begins with `x-` to others.
const HOLD: &[u8] = b"x-mfs.hold";
const NO_HOLD: &[u8] = b"x-mfs.nohold";

/// Options of file systems that come and go.
const PASSING: &[&[u8]] =
    &[b"noauto", b"nofail", b"user", b"users", b"owner", b"group", b"x-systemd.automount"];

/// Whether what is mounted at `place` may be held busy. Not where /etc/fstab cannot be read.
pub(super) fn holds(place: &Path) -> bool {
    std::fs::read("/etc/fstab").is_ok_and(|text| holds_by(&text, place))
}

/// Of several lines for one place the last counts: it is mounted on top.
fn holds_by(fstab: &[u8], place: &Path) -> bool {
    let Some(options) = fstab.rsplit(|byte| *byte == b'\n').find_map(|line| options(line, place))
    else {
        return false;
    };
    let has = |option: &[u8]| options.split(|byte| *byte == b',').any(|other| other == option);
    !has(NO_HOLD) && (has(HOLD) || !PASSING.iter().any(|option| has(option)))
}

/// The fourth field of a line that is about this place; it may be left out.
fn options<'a>(line: &'a [u8], place: &Path) -> Option<&'a [u8]> {
    let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
    let (source, target, _type) = (fields.next()?, unescape(fields.next()?), fields.next()?);
    let is_about = !source.starts_with(b"#") && place == OsStr::from_bytes(&target);
    is_about.then(|| fields.next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_mounted_at_every_boot_is_held_unless_its_line_says_otherwise() {
        let fstab = b"\
            UUID=1 /home ext4 defaults,user_xattr 0 2\n\
            \t/dev/b\t/big\\040disk/  xfs\n\
            #/dev/c /old ext4 defaults 0 2\n\
            /dev/d /backup ext4 rw,nofail 0 2\n\
            /dev/e /media/stick vfat user\r\n\
            tank /tank zfs noauto,x-mfs.hold 0 0\n\
            /dev/f /scratch ext4 defaults 0 0\n\
            /dev/g /scratch ext4 x-mfs.nohold 0 0\n\
            /dev/h /half\n\
            \xff\xfe";
        for place in ["/home", "/big disk", "/tank"] {
            assert!(holds_by(fstab, Path::new(place)), "{place}");
        }
        for place in ["/old", "/backup", "/media/stick", "/scratch", "/half", "/home/a", "/mnt"] {
            assert!(!holds_by(fstab, Path::new(place)), "{place}");
        }
    }
}
