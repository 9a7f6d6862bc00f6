//! The binary `mydatastore`. See [`mydatastore::cli`].

/// Votes and scripts make many small things that live briefly, and are freed by other threads. The
/// allocators of the C libraries are slow at that.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    mydatastore::cli::main()
}
