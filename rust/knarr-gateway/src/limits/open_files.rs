//! Derives the connection capacity from the process's limit of open files.

/// The connection cap: twice what each of three masters needs for 130,000 nodes.
const CONNECTIONS_MAX: usize = 100_000;

/// The number of files that this process may open now.
pub fn files_max() -> usize {
    let mut limit = libc::rlimit { rlim_cur: libc::RLIM_INFINITY, rlim_max: libc::RLIM_INFINITY };
    // SAFETY: the pointer is to a live rlimit, which getrlimit(2) only writes.
    #[allow(unsafe_code)]
    unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit);
    }
    usize::try_from(limit.rlim_cur).unwrap_or(usize::MAX)
}

/// The number of connections to accept. The remaining file descriptors are left for the store, webhooks and streams to
/// nodes.
pub fn connection_capacity() -> usize {
    let files = files_max();
    (files - files / 6).saturating_sub(32).clamp(1, CONNECTIONS_MAX)
}
