//! The binary `mydatastore`. See [`mydatastore::cli`].

/// Requests allocate many small, short-lived blocks, which other threads often free. The allocators
/// of the C libraries are slow at that.
#[global_allocator]
static ALLOCATOR: mds_runtime::Allocator = mds_runtime::Allocator;

fn main() -> std::process::ExitCode {
    mydatastore::cli::main()
}
