//! The fixed limits of scripts and functions. Those of their time, memory and replies are
//! settings.

use std::time::Duration;

/// No caller can allow a run more memory than this. With 3.75 GiB a table can overflow, and Lua would raise that error
/// across Rust frames.
pub const MEMORY_BYTES_CEILING: usize = 2 << 30;

/// Maximum nesting of a reply, of JSON, of MessagePack, and of the choices within a pattern.
pub const DEPTH_MAX: usize = 1000;

/// Maximum use of the thread's stack by one run. A build that is not optimized reaches this before [`DEPTH_MAX`].
pub const STACK_BYTES_MAX: usize = 1 << 20;

/// Maximum memory for compiling one script.
pub const COMPILER_BYTES_MAX: usize = 128 << 20;

/// Maximum number of empty places that one call of `table.insert` or `table.remove` moves.
pub const SHIFTED_HOLES_MAX: usize = 8 << 20;

/// An interpreter forgets its compiled scripts when it has this many …
pub const COMPILED_MAX: usize = 1024;
/// … or when their sources are this long together.
pub const COMPILED_SOURCE_BYTES_MAX: usize = 4 << 20;

/// After a run that leaves more garbage than this, the interpreter collects all of it at once.
pub const GARBAGE_BYTES_MAX: usize = 8 << 20;

/// Units of work between two looks at the clock. A unit is a byte that is read or written, or a step of a search.
pub const WORK_PER_CHECK: usize = 32 << 10;

/// Maximum number of Lua instructions between two looks at the clock.
pub const INSTRUCTIONS_PER_CHECK_MAX: usize = 1000;

/// One instruction can read a whole string or table. The clock is read so often that the instructions between two
/// looks can read about this many bytes.
pub const SCANNED_BYTES_PER_CHECK: usize = 32 << 20;

/// Maximum time of the top level of a library, as in Valkey.
pub const LOADING_TIME_MAX: Duration = Duration::from_millis(500);

/// Maximum memory of the top level of a library. Each worker that calls the library keeps what that has built.
pub const LOADING_BYTES_MAX: usize = 32 << 20;

/// A thread forgets its libraries before it compiles another one, if they take this much memory.
pub const LOADED_BYTES_MAX: usize = 128 << 20;
