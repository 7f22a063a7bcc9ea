//! The daemon of a mount: puts the parts together, serves until the mount is gone, and clears up.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::Context;
use mfs::clock::{Ticks, since_boot};
use mfs::ebb::{Ebb, give_back_memory};
use mfs::process;
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::Follower;
use crate::fs::pages::LOOK;
use crate::fs::{MountedFs, Terms};
use crate::guardian::Guardian;
use crate::mount::MountConfig;
use crate::own_mount::OwnMount;
use crate::reports;
use crate::restorer::Mfsd;
use crate::session::{self, KernelMount, Place};

/// Longest time given at the end to tell nodes that their files are closed; sessions end by themselves.
const FAREWELL: Duration = Duration::from_secs(2);

/// Longest wait for the first word of an mfsd that is there but does not speak.
const FIRST_WORD: Duration = Duration::from_secs(2);

/// Mounts, calls `ready` when the mount answers, and returns when it is gone.
///
/// # Errors
/// There is no mount, with the reason; or the kernel broke the session off.
pub fn serve(mut config: MountConfig, ready: &mut dyn FnMut()) -> anyhow::Result<()> {
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = std::backtrace::Backtrace::force_capture();
        tracing::error!("a part of mfs-fuse failed, please report this: {panic}\n{backtrace}");
    }));
    process::raise_descriptor_limit();
    process::take_precedence();
    process::ask_to_be_spared();
    mfs::ebb::keep_buffers();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(mfs::sync::runtime_threads())
        .thread_name("mfs-mount")
        .on_thread_start(mfs::scheduling::start_afresh)
        .enable_all()
        .build()
        .context("the threads of the mount could not be started")?;
    let looks = {
        let _runtime = runtime.enter();
        Ticks::every(LOOK).context("no timer could be made")?
    };
    let fs = MountedFs::new(Terms { timeo: config.timeout, hard: config.hard });
    fs.parallel_dio.store(config.parallel_dio, Relaxed);
    fs.restored.ask(Arc::new(Mfsd::new(config.runtime.clone())));
    let place = Place {
        source: &config.source,
        mountpoint: &config.mountpoint,
        flags: config.flags,
        backing_files: config.direct_access,
        guarded: true,
        escort: config.escort,
    };
    let mount = KernelMount::begin(fs.clone(), &place, runtime.handle().clone())?;
    tracing::info!(mountpoint = %config.mountpoint.display(), "mounted");
    // Else a mapping would be a copy of which mfsd knows nothing.
    if config.direct_access && !mount.takes_backing_files() {
        tracing::info!(
            "without passthrough the files of this node go through mfsd, as with dfsa=0"
        );
        config.direct_access = false;
    }
    runtime.spawn(look_at_leases(fs.clone(), mount.guardian(), looks));
    runtime.spawn(reports::traffic(fs.clone(), config.runtime.clone()));
    runtime.spawn(detach_on_signal(mount.own()));
    let (heard, first_word) = tokio::sync::oneshot::channel();
    runtime.spawn(Follower::new(fs.clone(), config.clone()).run(heard));
    // With mfsd at hand, who mounts finds the nodes there; without it nothing is waited for.
    runtime.block_on(async {
        if tokio::time::timeout(FIRST_WORD, first_word).await.is_err() {
            tracing::info!("mfsd is there but says nothing yet");
        }
    });
    ready();
    let ended = mount.wait().context("the kernel broke off the mount");
    fs.inodes.unmounted();
    runtime.block_on(say_farewell(fs));
    runtime.shutdown_background();
    tracing::info!(mountpoint = %config.mountpoint.display(), "unmounted");
    ended
}

/// What the kernel keeps on lease is let go in time, also when no node says anything any more, and at once when the
/// machine has slept: the kernel's own clock has stood still meanwhile.
async fn look_at_leases(fs: Arc<MountedFs>, guardian: Option<Arc<Guardian>>, mut looks: Ticks) {
    let (mut ebb, mut of_contents) = (Ebb::default(), Ebb::default());
    loop {
        if let Some(guardian) = &guardian {
            guardian.beat(since_boot());
        }
        fs.cache.look(since_boot());
        if ebb.step(since_boot(), fs.inodes.count()) {
            let fs = Arc::clone(&fs);
            tokio::task::spawn_blocking(move || {
                fs.shrink();
                give_back_memory();
            });
        }
        if of_contents.step(since_boot(), fs.cache.behind.reserved_pages()) {
            tokio::task::spawn_blocking(give_back_memory);
        }
        looks.next().await;
    }
}

async fn say_farewell(fs: Arc<MountedFs>) {
    // What programs were told is written is waited for as long as one operation may take.
    let patience = if fs.is_sending() { FAREWELL.max(fs.terms().timeo) } else { FAREWELL };
    let is_cut_off = tokio::time::timeout(patience, fs.release_all()).await.is_err();
    if is_cut_off && fs.is_sending() {
        tracing::error!("what programs have written last is lost: its node does not answer");
    } else if is_cut_off {
        tracing::debug!(
            "not every open could be released; the nodes end the session by themselves"
        );
    }
}

/// Whoever ends the daemon wants the mount to go: it goes when its last user does.
async fn detach_on_signal((own, device): (OwnMount, Arc<OwnedFd>)) {
    let (Ok(mut terminate), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        tracing::warn!("signals cannot be caught; end the mount with umount");
        return;
    };
    loop {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        if !own.is_in_place(&device) {
            tracing::info!("not at its mount point any more: what is there now stays");
            continue;
        }
        // On a thread of its own: taking a mount away waits for requests that are under way.
        let place = own.mountpoint.clone();
        let detached = tokio::task::spawn_blocking(move || session::detach(&place)).await;
        if detached.is_err() {
            tracing::error!("the mount could not be taken away");
        }
    }
}
