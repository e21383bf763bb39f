//! The `pyql` program.

use pyql_base::limits::memory::Counting;

/// Values are often created on one thread and dropped on another, for which the
/// C library's allocator is slow. The allocator also counts what it hands out,
/// since statements have a memory limit.
#[global_allocator]
static ALLOCATOR: Counting<mimalloc::MiMalloc> = Counting(mimalloc::MiMalloc);

fn main() -> std::process::ExitCode {
    pyql::run()
}
