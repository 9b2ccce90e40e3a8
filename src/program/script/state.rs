//! A Lua state and its stack, behind a safe interface. This is the only file that calls Lua's C interface.
//!
//! Invariant: Lua raises errors with `longjmp`, and none crosses a Rust frame that owns anything. While Rust code
//! runs, the allocator refuses nothing, the methods of [`Stack`] use only raw accesses, and Lua code is called in
//! protected mode. A native function returns its error, and the trampoline raises it. The collector runs no code,
//! because no script can make a userdata.
//!
//! A run that has passed a limit is unwound by Lua's memory error, which calls no error handler. From then on every
//! allocation and every instruction raises that error again, so a script that catches it gains nothing.

#![allow(unsafe_code)]

use std::alloc::{self, Layout};
use std::cell::{Cell, RefCell, RefMut};
use std::ffi::{CStr, c_int, c_void};
use std::ptr::{self, NonNull};

use mlua_sys::{self as ffi, lua_State};

use crate::config::{GARBAGE_BYTES_MAX, WORK_PER_CHECK};
use crate::script::native::{Kept, Kind, Native, Outcome, Raise, Slot, Word};
use crate::script::run::Run;
use crate::script::{Host, Stopped};

/// No caller can allow a run more memory than this. With 3.75 GiB a table can overflow, and Lua would raise that error
/// across Rust frames.
const MEMORY_BYTES_CEILING: usize = 2 << 30;

/// Maximum use of the thread's stack by one run. A build that is not optimized reaches this before `DEPTH_MAX`.
const STACK_BYTES_MAX: usize = 1 << 20;

/// Maximum number of Lua instructions between two looks at the clock.
const INSTRUCTIONS_PER_CHECK_MAX: usize = 1000;

/// One instruction can read a whole string or table. The clock is read so often that the instructions between two
/// looks can read about this many bytes.
const SCANNED_BYTES_PER_CHECK: usize = 32 << 20;

// These are in `additions.c`.
unsafe extern "C" {
    fn lua_watchnew(lua: *mut lua_State, on: c_int);
    fn lua_takewritten(lua: *mut lua_State) -> c_int;
    fn lua_isarray(lua: *mut lua_State, table: c_int) -> c_int;
}

/// The start of Lua's `lua_State`. The stack is read and written in place, because a call of the C interface takes
/// longer than most of what it does. `additions.c` asserts this layout and the next two.
#[repr(C)]
struct Thread {
    header: [u64; 2],
    /// The first free slot.
    top: *mut Value,
    /// Slot 1 of the running function.
    base: *mut Value,
}

/// Lua's `TValue`.
#[derive(Clone, Copy)]
#[repr(C)]
struct Value {
    payload: Payload,
    kind: c_int,
}

#[derive(Clone, Copy)]
#[repr(C)]
union Payload {
    number: f64,
    boolean: c_int,
    text: *const Text,
}

/// Lua's `TString`, which its bytes follow.
#[repr(C)]
struct Text {
    header: [u64; 2],
    length: usize,
}

impl Text {
    /// # Safety
    /// `text` is a string that lives for `'a`.
    #[inline]
    const unsafe fn bytes<'a>(text: *const Self) -> &'a [u8] {
        // SAFETY: so many bytes follow it in its block.
        unsafe { std::slice::from_raw_parts(text.add(1).cast(), (*text).length) }
    }
}

/// Blocks up to this size are kept for reuse when Lua frees them …
const SPARE_BLOCK_BYTES_MAX: usize = 256;
/// … up to so many bytes in all. That is about what the collector frees in one cycle of ordinary scripts.
const SPARE_BYTES_MAX: usize = 256 << 10;

/// The memory of one state. Small blocks have whole words, and each spare one holds the address of the next.
struct Blocks {
    /// The first spare block of each number of words.
    spare: [Cell<*mut u8>; SPARE_BLOCK_BYTES_MAX / 8 + 1],
    spare_bytes: Cell<usize>,
}

impl Default for Blocks {
    fn default() -> Self {
        Self { spare: std::array::from_fn(|_| Cell::default()), spare_bytes: Cell::new(0) }
    }
}

impl Blocks {
    fn layout(bytes: usize) -> Layout {
        Layout::from_size_align(bytes, 8).expect("a block is smaller than the address space").pad_to_align()
    }

    #[inline]
    fn take_spare(&self, bytes: usize) -> Option<NonNull<u8>> {
        let words = bytes.div_ceil(8);
        let first = self.spare.get(words)?;
        let block = NonNull::new(first.get())?;
        // SAFETY: `free` has written the address of the next block into this one.
        first.set(unsafe { block.cast().read() });
        self.spare_bytes.set(self.spare_bytes.get() - 8 * words);
        Some(block)
    }

    /// Returns a block of `new` bytes with the contents of `block`, or null if there is no memory.
    ///
    /// # Safety
    /// `new` is not zero. Unless `old` is zero, `block` came from here with that size, and is not used again.
    unsafe fn resize(&self, block: *mut u8, old: usize, new: usize) -> *mut u8 {
        // SAFETY: each block was allocated with the layout of its size, and a spare one overlaps no other.
        unsafe {
            match (self.take_spare(new), old) {
                (Some(spare), 0) => spare.as_ptr(),
                (Some(spare), _) => {
                    block.copy_to_nonoverlapping(spare.as_ptr(), old.min(new));
                    self.free(block, old);
                    spare.as_ptr()
                }
                (None, 0) => alloc::alloc(Self::layout(new)),
                (None, _) => alloc::realloc(block, Self::layout(old), Self::layout(new).size()),
            }
        }
    }

    /// # Safety
    /// `block` came from here with this size, which is not zero, and is not used again.
    #[inline]
    unsafe fn free(&self, block: *mut u8, bytes: usize) {
        let words = bytes.div_ceil(8);
        // SAFETY: the block has at least one aligned word.
        unsafe {
            match self.spare.get(words) {
                Some(first) if self.spare_bytes.get() < SPARE_BYTES_MAX => {
                    block.cast::<*mut u8>().write(first.replace(block));
                    self.spare_bytes.set(self.spare_bytes.get() + 8 * words);
                }
                _ => Self::release(block, bytes),
            }
        }
    }

    /// # Safety
    /// As for [`Blocks::free`].
    #[inline(never)]
    unsafe fn release(block: *mut u8, bytes: usize) {
        // SAFETY: the block was allocated with this layout.
        unsafe { alloc::dealloc(block, Self::layout(bytes)) };
    }

    /// Returns the spare blocks to the allocator.
    fn clear(&self) {
        for bytes in (8..=SPARE_BLOCK_BYTES_MAX).step_by(8) {
            while let Some(block) = self.take_spare(bytes) {
                // SAFETY: the block is out of its list.
                unsafe { Self::release(block.as_ptr(), bytes) };
            }
        }
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        self.clear();
    }
}

/// What a native function returns to have the C function that it guards run in its place.
const DELEGATED: c_int = -1;

/// Instructions between two looks at the clock in a coroutine, whose hook the allocator cannot reach.
const COROUTINE_INTERVAL: c_int = 4;

/// The most slots that the frame of a Lua function has: `MAXSTACK` in Lua's source.
const FRAME_SLOTS_MAX: c_int = 250;

/// Switches with which tests make rare events frequent.
#[cfg(test)]
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Strain {
    /// Whether every call of the hook collects all garbage.
    pub(super) collects: bool,
    /// Instructions between two calls of the hook.
    pub(super) interval: Option<c_int>,
    /// After so many allocations, the run is stopped for this reason, and all further allocations fail.
    pub(super) failure: Option<(usize, Stopped)>,
}

/// What the allocator, the hook and the native functions of one state share.
#[derive(Default)]
struct Context {
    main: Cell<Option<NonNull<lua_State>>>,
    /// Set only within [`State::enter`], which borrows the host.
    host: Cell<Option<NonNull<dyn Host>>>,
    stopped: Cell<Option<Stopped>>,
    /// Whether only C frames, or Rust frames that own nothing, are above the innermost protected call.
    may_refuse: Cell<bool>,
    used_bytes: Cell<usize>,
    allowed_bytes: Cell<usize>,
    /// The part of `allowed_bytes` that was free when the limit was set.
    granted_bytes: Cell<usize>,
    /// Above this, the hook collects all garbage. Lua's own steps fall behind a script that makes long strings.
    crowded_bytes: Cell<usize>,
    largest_bytes: Cell<usize>,
    work: Cell<usize>,
    /// The address of the thread's stack at the start of [`State::enter`].
    stack_start: Cell<usize>,
    run: RefCell<Run>,
    blocks: Blocks,
    #[cfg(test)]
    strain: Cell<Strain>,
}

impl Context {
    /// # Safety
    /// `lua` is a thread of a live [`State`], which outlives `'a`.
    unsafe fn of<'a>(lua: *mut lua_State) -> &'a Self {
        let mut context = ptr::null_mut();
        // SAFETY: the allocator's argument is the context, which is freed after the state.
        unsafe {
            ffi::lua_getallocf(lua, &raw mut context);
            &*context.cast()
        }
    }

    fn with_host<T>(&self, act: impl FnOnce(&mut dyn Host) -> T) -> Option<T> {
        let mut host = self.host.take()?;
        // SAFETY: `State::enter` holds the only borrow, and the pointer is out of its cell while it is in use.
        let result = act(unsafe { host.as_mut() });
        self.host.set(Some(host));
        Some(result)
    }

    fn is_crowded(&self) -> bool {
        self.used_bytes.get() > self.crowded_bytes.get()
    }

    fn needs_collection(&self) -> bool {
        #[cfg(test)]
        if self.strain.get().collects {
            return true;
        }
        self.is_crowded()
    }

    /// Plans the next full collection for when a quarter of the memory that is left has been used.
    fn plan_collection(&self) {
        let left = self.allowed_bytes.get().saturating_sub(self.used_bytes.get());
        self.crowded_bytes.set(self.used_bytes.get() + (left / 4).max(GARBAGE_BYTES_MAX));
    }

    fn interval(&self) -> c_int {
        if self.stopped.get().is_some() || self.is_crowded() {
            return 1;
        }
        #[cfg(test)]
        if let Some(interval) = self.strain.get().interval {
            return interval;
        }
        (SCANNED_BYTES_PER_CHECK / self.largest_bytes.get().max(1)).clamp(2, INSTRUCTIONS_PER_CHECK_MAX)
            as c_int
    }

    fn arm(&self) {
        if let Some(main) = self.main.get() {
            // SAFETY: the state is alive while `main` is set, and Lua allows this call at any moment.
            unsafe { ffi::lua_sethook(main.as_ptr(), Some(hook), ffi::LUA_MASKCOUNT, self.interval()) };
        }
    }

    #[cold]
    fn stop(&self, reason: Stopped) {
        self.stopped.set(self.stopped.get().or(Some(reason)));
        self.arm();
    }

    #[inline]
    fn work(&self, units: usize) {
        self.work_to_grow(units, 0);
    }

    /// Counts work, after which the run takes so many more bytes.
    #[inline]
    fn work_to_grow(&self, units: usize, more_bytes: usize) {
        self.work.set(self.work.get().saturating_add(units));
        if self.work.get() >= WORK_PER_CHECK {
            self.look(more_bytes);
        }
    }

    #[cold]
    #[inline(never)]
    fn look(&self, more_bytes: usize) {
        self.work.set(0);
        let before_bytes = self.allowed_bytes.get() - self.granted_bytes.get();
        let run_bytes = self.used_bytes.get().saturating_add(more_bytes).saturating_sub(before_bytes);
        // A run that is stopped gets no more memory, and must not wait for any.
        let run_bytes = if self.stopped.get().is_some() { 0 } else { run_bytes };
        if self.with_host(|host| host.is_overdue(run_bytes)) == Some(true) {
            self.stop(Stopped::Time);
        }
    }

    /// Whether a new block of so many bytes, which are few, passes no limit and is due no check.
    #[inline]
    fn is_routine(&self, bytes: usize) -> bool {
        #[cfg(test)]
        if self.strain.get().failure.is_some() {
            return false;
        }
        self.used_bytes.get() + bytes <= self.allowed_bytes.get().min(self.crowded_bytes.get())
            && self.work.get() + bytes < WORK_PER_CHECK
            && bytes <= self.largest_bytes.get()
            && self.stopped.get().is_none()
    }

    /// Takes note that a block is about to grow from `old` to `new` bytes, and stops the run if that is too much.
    #[inline]
    fn grow(&self, old: usize, new: usize) {
        #[cfg(test)]
        if let strain @ Strain { failure: Some((left, reason)), .. } = self.strain.get() {
            match left.checked_sub(1) {
                Some(left) => self.strain.set(Strain { failure: Some((left, reason)), ..strain }),
                None => self.stop(reason),
            }
        }
        if self.used_bytes.get().saturating_add(new - old) > self.allowed_bytes.get() {
            self.stop(Stopped::Memory { bytes_max: self.granted_bytes.get() });
        }
        if new > self.largest_bytes.get() {
            self.largest_bytes.set(new);
            self.arm();
        }
        self.work_to_grow(new - old, new - old);
    }
}

unsafe extern "C" fn allocate(
    context: *mut c_void,
    block: *mut c_void,
    old: usize,
    new: usize,
) -> *mut c_void {
    // SAFETY: this is the pointer that `State::new` gave to Lua.
    let context = unsafe { &*context.cast::<Context>() };
    if new == 0 {
        context.used_bytes.set(context.used_bytes.get() - old);
        if old > 0 {
            // SAFETY: Lua passes the size with which it allocated `block`.
            unsafe { context.blocks.free(block.cast(), old) };
        }
        return ptr::null_mut();
    }
    if old == 0
        && new <= SPARE_BLOCK_BYTES_MAX
        && context.is_routine(new)
        && let Some(spare) = context.blocks.take_spare(new)
    {
        context.used_bytes.set(context.used_bytes.get() + new);
        context.work.set(context.work.get() + new);
        return spare.as_ptr().cast();
    }
    // SAFETY: Lua passes the size with which it allocated `block`, and zero for a null pointer.
    unsafe { resize(context, block, old, new) }
}

/// Allocates with all checks.
///
/// # Safety
/// As for [`Blocks::resize`].
#[inline(never)]
unsafe extern "C" fn resize(context: &Context, block: *mut c_void, old: usize, new: usize) -> *mut c_void {
    if new > old {
        context.grow(old, new);
        if context.may_refuse.get() && context.stopped.get().is_some() {
            return ptr::null_mut();
        }
    }
    context.used_bytes.set(context.used_bytes.get() - old + new);
    if context.is_crowded() {
        context.arm();
    }
    // SAFETY: the caller's promises are passed on.
    let moved = unsafe { context.blocks.resize(block.cast(), old, new) };
    if moved.is_null() {
        alloc::handle_alloc_error(Blocks::layout(new));
    }
    moved.cast()
}

/// Counts `units` of work, and raises Lua's memory error if the run is stopped.
///
/// # Safety
/// Lua has called the caller, which owns nothing and has a free slot.
unsafe fn unwind_if_stopped(lua: *mut lua_State, context: &Context, units: usize) {
    context.work(units);
    if context.stopped.get().is_some() {
        // SAFETY: the allocator refuses the userdata, so Lua jumps to the innermost protected call.
        unsafe {
            ffi::lua_sethook(lua, Some(hook), ffi::LUA_MASKCOUNT, 1);
            ffi::lua_newuserdata(lua, 1);
        }
    }
}

unsafe extern "C-unwind" fn hook(lua: *mut lua_State, _: *mut ffi::lua_Debug) {
    // SAFETY: Lua calls a hook with a live thread that has free slots. The collector sees the whole frame, unless the
    // run is stopped, which abandons the frame.
    unsafe {
        let context = Context::of(lua);
        let collects = context.needs_collection();
        if collects {
            // Lua ends the frame twenty slots above its top for a hook, and after a call with open results that top is
            // far below the function's last register. The collector would shrink the stack to the shorter frame.
            // This call fails only if the frame is longer than any function's, or if the run is stopped.
            ffi::lua_checkstack(lua, FRAME_SLOTS_MAX);
        }
        unwind_if_stopped(lua, context, WORK_PER_CHECK);
        if collects {
            ffi::lua_gc(lua, ffi::LUA_GCCOLLECT, 0);
            context.blocks.clear();
            context.plan_collection();
        }
        if context.main.get() == NonNull::new(lua) {
            context.arm();
        }
    }
}

/// Calls the [`Native`] in the first upvalue.
unsafe extern "C-unwind" fn trampoline(lua: *mut lua_State) -> c_int {
    // SAFETY: only `push_closure` makes closures of this function, and no script can reach their upvalues. Whatever
    // the native function owned is dropped before anything can raise.
    unsafe {
        let context = Context::of(lua);
        let native: Native = std::mem::transmute(ffi::lua_touserdata(lua, ffi::lua_upvalueindex(1)));
        context.may_refuse.set(false);
        let results = Stack::new(lua, context).answer(native);
        context.may_refuse.set(true);
        unwind_if_stopped(lua, context, 16);
        match results {
            Some(DELEGATED) => {
                ffi::lua_tocfunction(lua, ffi::lua_upvalueindex(2)).map_or(0, |guarded| guarded(lua))
            }
            Some(count) => count,
            None => ffi::lua_error(lua),
        }
    }
}

/// Calls its upvalue with two arguments, or compares them if the upvalue is nil, and counts that as work. Loops in C
/// call this, because the hook sees only Lua code.
unsafe extern "C-unwind" fn metered(lua: *mut lua_State) -> c_int {
    // SAFETY: this frame owns nothing, and uses four of the twenty slots that Lua provides.
    unsafe {
        let context = Context::of(lua);
        ffi::lua_settop(lua, 2);
        if ffi::lua_isnil(lua, ffi::lua_upvalueindex(1)) == 0 {
            unwind_if_stopped(lua, context, WORK_PER_CHECK);
            ffi::lua_pushvalue(lua, ffi::lua_upvalueindex(1));
            ffi::lua_insert(lua, 1);
            ffi::lua_call(lua, 2, 1);
        } else {
            let bytes = if ffi::lua_type(lua, 1) == ffi::LUA_TSTRING { ffi::lua_objlen(lua, 1) } else { 0 };
            unwind_if_stopped(lua, context, 16 + bytes);
            ffi::lua_pushboolean(lua, ffi::lua_lessthan(lua, 1, 2));
        }
        1
    }
}

/// Returns `table[key]` for the arguments `key` and `table`.
unsafe extern "C-unwind" fn index(lua: *mut lua_State) -> c_int {
    // SAFETY: only `Stack::index` calls this, with both arguments, and this frame owns nothing.
    unsafe {
        ffi::lua_pushvalue(lua, 1);
        ffi::lua_gettable_(lua, 2);
    }
    1
}

/// A Lua state with the base, coroutine, table, string and math libraries.
pub(super) struct State {
    lua: NonNull<lua_State>,
    context: NonNull<Context>,
}

// SAFETY: the state and its context belong to this value alone, and hold no host between calls of `enter`.
unsafe impl Send for State {}

impl State {
    pub(super) fn new() -> Self {
        let context = Box::leak(Box::<Context>::default());
        context.allowed_bytes.set(usize::MAX);
        let context = NonNull::from(context);
        // SAFETY: the context outlives the state. Opening a library raises only if an allocation is refused.
        unsafe {
            let lua = ffi::lua_newstate(allocate, context.as_ptr().cast());
            let main = NonNull::new(lua).expect("the allocator refuses nothing yet");
            for open in [ffi::luaopen_base, ffi::luaopen_table, ffi::luaopen_string, ffi::luaopen_math] {
                ffi::lua_pushcfunction(lua, open);
                ffi::lua_call(lua, 0, 0);
            }
            context.as_ref().main.set(Some(main));
            Self { lua: main, context }
        }
    }

    pub(super) fn used_bytes(&self) -> usize {
        // SAFETY: the context lives as long as the state.
        unsafe { self.context.as_ref() }.used_bytes.get()
    }

    /// Calls `act` with an empty stack. The result is an error if a limit was passed meanwhile.
    pub(super) fn enter<T>(
        &mut self,
        host: Option<&mut dyn Host>,
        act: impl FnOnce(&Stack<'_>) -> Result<T, Raise>,
    ) -> Result<T, Stopped> {
        /// Takes the host away, also when `act` panics.
        struct Visit<'a>(&'a Context);
        impl Drop for Visit<'_> {
            fn drop(&mut self) {
                self.0.host.set(None);
            }
        }
        // SAFETY: both pointers are live. The host's lifetime is erased only until `visit` is dropped.
        let (visit, stack) = unsafe {
            let context = self.context.as_ref();
            let erase = std::mem::transmute::<NonNull<dyn Host + '_>, NonNull<dyn Host>>;
            context.host.set(host.map(|host| erase(NonNull::from(host))));
            ffi::lua_settop(self.lua.as_ptr(), 0);
            (Visit(context), Stack::new(self.lua.as_ptr(), context))
        };
        visit.0.allowed_bytes.set(usize::MAX);
        visit.0.work.set(0);
        visit.0.stack_start.set((&raw const visit).addr());
        visit.0.stopped.set(None);
        #[cfg(test)]
        visit.0.strain.take();
        visit.0.plan_collection();
        let result = act(&stack);
        // Outside native functions, the only other failure is a full stack.
        visit.0.stopped.get().map_or(result.map_err(|_| Stopped::Depth), Err)
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // SAFETY: nothing else refers to the state, and nothing uses the context after it is closed.
        unsafe {
            self.context.as_ref().main.set(None);
            ffi::lua_close(self.lua.as_ptr());
            drop(Box::from_raw(self.context.as_ptr()));
        }
    }
}

/// The stack of one native call. Slots count from 1, and the first ones hold the arguments.
///
/// Its methods panic where the C interface would corrupt memory. Sixteen pushes are free, and more need `reserve`.
pub(super) struct Stack<'a> {
    lua: *mut lua_State,
    context: &'a Context,
    /// The highest slot that exists.
    room: Cell<Slot>,
    /// Slots up to this one stay as they are, because [`Stack::bytes`] has returned the string in it.
    pinned: Cell<Slot>,
    /// The same, for the duration of [`Stack::with_bytes`].
    lent: Cell<Slot>,
}

impl<'a> Stack<'a> {
    /// # Safety
    /// `lua` is the running thread, and its frame has `LUA_MINSTACK` free slots.
    unsafe fn new(lua: *mut lua_State, context: &'a Context) -> Self {
        let stack = Self { lua, context, room: 0.into(), pinned: 0.into(), lent: 0.into() };
        stack.room.set(stack.top() + ffi::LUA_MINSTACK);
        stack
    }

    /// Runs `native`, and returns the number of its results, or `None` with its error on top.
    fn answer(self, native: Native) -> Option<c_int> {
        let outcome = native(&self);
        self.pinned.set(0);
        match outcome {
            Ok(count) => {
                assert!((DELEGATED..=self.top()).contains(&count), "results are on the stack");
                return Some(count.max(DELEGATED));
            }
            Err(Raise::Thrown) => assert!(self.top() > 0, "an error is on the stack"),
            Err(Raise::Stopped) => self.truncate(0),
            Err(Raise::Message(text)) => {
                self.truncate(0);
                // SAFETY: the emptied stack has room for the position of the caller.
                unsafe { ffi::luaL_where(self.lua, 1) };
                self.push_bytes(&[self.bytes(1).unwrap_or_default(), text.as_bytes()].concat());
            }
        }
        None
    }

    /// Has the C function in the first upvalue answer this call. That function must use no upvalues.
    pub(super) const fn delegate(&self) -> Outcome {
        Ok(DELEGATED)
    }

    pub(super) fn run(&self) -> RefMut<'a, Run> {
        self.context.run.borrow_mut()
    }

    pub(super) fn with_host<T>(&self, act: impl FnOnce(&mut dyn Host) -> T) -> Result<T, Raise> {
        self.context.with_host(act).ok_or_else(|| self.stop(Stopped::Host))
    }

    /// Ends the run.
    pub(super) fn stop(&self, reason: Stopped) -> Raise {
        self.context.stop(reason);
        Raise::Stopped
    }

    /// Counts `units` of work, and fails if the run has passed any limit.
    #[inline]
    pub(super) fn work(&self, units: usize) -> Result<(), Raise> {
        self.context.work(units);
        if self.context.stopped.get().is_some() { Err(Raise::Stopped) } else { Ok(()) }
    }

    /// Fails if the run has used too much of the thread's stack.
    #[inline]
    pub(super) fn check_recursion(&self) -> Result<(), Raise> {
        let here = 0_u8;
        if self.context.stack_start.get().abs_diff((&raw const here).addr()) > STACK_BYTES_MAX {
            return Err(self.stop(Stopped::Depth));
        }
        Ok(())
    }

    #[cfg(test)]
    pub(super) fn strain(&self, strain: Strain) {
        self.context.strain.set(strain);
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.context.used_bytes.get()
    }

    /// Allows `bytes` of memory beyond what is in use now.
    pub(super) fn limit_memory(&self, bytes: usize) {
        let bytes = bytes.min(MEMORY_BYTES_CEILING);
        self.context.granted_bytes.set(bytes);
        self.context.allowed_bytes.set(self.used_bytes() + bytes);
        self.context.plan_collection();
        self.context.arm();
    }

    /// Counts memory outside Lua against the limit, until it is released.
    #[inline]
    pub(super) fn charge(&self, bytes: usize) -> Result<(), Raise> {
        self.context.grow(0, bytes);
        self.work(0)?;
        self.context.used_bytes.set(self.used_bytes() + bytes);
        Ok(())
    }

    pub(super) fn release(&self, bytes: usize) {
        self.context.used_bytes.set(self.used_bytes() - bytes);
    }

    pub(super) fn collect_garbage(&self) {
        // SAFETY: a collection runs no code.
        unsafe { ffi::lua_gc(self.lua, ffi::LUA_GCCOLLECT, 0) };
        self.context.blocks.clear();
    }

    /// Forgets how large blocks have been. No value of a script may be left.
    pub(super) fn forget_sizes(&self) {
        self.context.largest_bytes.set(0);
    }

    /// Forgets of blocks that they were larger than all memory that is still in use.
    pub(super) fn bound_sizes(&self) {
        self.context.largest_bytes.set(self.context.largest_bytes.get().min(self.used_bytes()));
    }

    /// Calls `act`. The tables, closures and upvalues that are made meanwhile are watched for as long as they exist.
    pub(super) fn watch_new<T>(&self, act: impl FnOnce() -> T) -> T {
        // SAFETY: the thread is live, and this only sets a flag.
        let watch = |on| unsafe { lua_watchnew(self.lua, on) };
        watch(1);
        let result = act();
        watch(0);
        result
    }

    /// Whether anything that is [watched](Self::watch_new) was written since this was last asked.
    pub(super) fn take_written(&self) -> bool {
        // SAFETY: the thread is live.
        unsafe { lua_takewritten(self.lua) != 0 }
    }

    /// Makes the next coroutine of this thread look at the clock often: it inherits the hook.
    pub(super) fn prepare_coroutine(&self) {
        // SAFETY: the thread is live.
        unsafe { ffi::lua_sethook(self.lua, Some(hook), ffi::LUA_MASKCOUNT, COROUTINE_INTERVAL) };
    }

    #[inline]
    const fn thread(&self) -> *mut Thread {
        self.lua.cast()
    }

    #[inline]
    pub(super) fn top(&self) -> Slot {
        // SAFETY: the thread is live, and both pointers are into its stack.
        unsafe { (*self.thread()).top.offset_from((*self.thread()).base) as Slot }
    }

    /// The value in `slot`, which is of no kind above the top.
    #[inline]
    fn value(&self, slot: Slot) -> Value {
        if slot < 1 || slot > self.top() {
            self.valid(slot);
            return Value { payload: Payload { number: 0.0 }, kind: ffi::LUA_TNONE };
        }
        // SAFETY: the slot is filled.
        unsafe { (*self.thread()).base.add(slot as usize - 1).read() }
    }

    /// Makes room for `count` more pushes.
    #[inline]
    pub(super) fn reserve(&self, count: Slot) -> Result<(), Raise> {
        let needed = self.top() + count + 4;
        if needed > self.room.get() {
            // SAFETY: growing the stack raises nothing.
            if unsafe { ffi::lua_checkstack(self.lua, count + 4) } == 0 {
                return Err(self.stop(Stopped::Depth));
            }
            self.room.set(needed);
        }
        Ok(())
    }

    /// Returns the slot that the next push fills, which exists. One more stays free for the trampoline.
    #[inline]
    fn free(&self) -> Slot {
        let slot = self.top() + 1;
        assert!(slot < self.room.get(), "the stack has room");
        slot
    }

    #[inline]
    fn valid(&self, slot: Slot) -> Slot {
        assert!(slot > 0 && slot <= self.room.get(), "the slot exists");
        slot
    }

    /// Checks that the slots from `slot` upwards may change.
    #[inline]
    fn loose(&self, slot: Slot) -> Slot {
        assert!(slot > self.pinned.get().max(self.lent.get()), "no string is borrowed from the slot");
        self.valid(slot)
    }

    #[inline]
    fn table(&self, slot: Slot) -> Slot {
        assert!(self.kind(slot) == Kind::Table, "the slot holds a table");
        slot
    }

    /// Removes the slots above `top`, or fills those up to it with nil.
    #[inline]
    pub(super) fn truncate(&self, top: Slot) {
        self.loose(top + 1);
        // SAFETY: the slots exist, and none that is removed is borrowed.
        unsafe {
            if top <= self.top() {
                (*self.thread()).top = (*self.thread()).base.add(top as usize);
            } else {
                ffi::lua_settop(self.lua, top);
            }
        }
    }

    #[inline]
    pub(super) fn pop(&self) {
        self.truncate(self.top() - 1);
    }

    /// Pops the top value into `slot`.
    pub(super) fn replace(&self, slot: Slot) {
        assert!(slot < self.top(), "the slot is below the top");
        // SAFETY: both slots are filled, and neither is borrowed.
        unsafe { ffi::lua_replace(self.lua, self.loose(slot)) };
    }

    /// Moves the top value down to `slot`.
    pub(super) fn insert(&self, slot: Slot) {
        assert!(slot <= self.top(), "the slot is filled");
        // SAFETY: the slots that move are filled, and none is borrowed.
        unsafe { ffi::lua_insert(self.lua, self.loose(slot)) };
    }

    #[inline]
    pub(super) fn kind(&self, slot: Slot) -> Kind {
        match self.value(slot).kind {
            ffi::LUA_TNONE => Kind::Absent,
            ffi::LUA_TNIL => Kind::Nil,
            ffi::LUA_TBOOLEAN => Kind::Boolean,
            ffi::LUA_TNUMBER => Kind::Number,
            ffi::LUA_TSTRING => Kind::String,
            ffi::LUA_TTABLE => Kind::Table,
            ffi::LUA_TFUNCTION => Kind::Function,
            ffi::LUA_TTHREAD => Kind::Thread,
            _ => Kind::Null,
        }
    }

    pub(super) fn is_true(&self, slot: Slot) -> bool {
        // SAFETY: the slot exists.
        unsafe { ffi::lua_toboolean(self.lua, self.valid(slot)) != 0 }
    }

    /// The number in `slot`, or the one that a string there spells.
    #[inline]
    pub(super) fn number(&self, slot: Slot) -> Option<f64> {
        let Value { payload, kind } = self.value(slot);
        // SAFETY: the slot exists, and its kind says what its payload is.
        unsafe {
            if kind == ffi::LUA_TNUMBER {
                return Some(payload.number);
            }
            (ffi::lua_isnumber(self.lua, self.valid(slot)) != 0).then(|| ffi::lua_tonumber(self.lua, slot))
        }
    }

    /// # Safety
    /// The slot must not change while the result is in use.
    #[inline]
    unsafe fn borrow(&self, slot: Slot) -> Option<&[u8]> {
        let Value { payload, kind } = self.value(slot);
        // SAFETY: the slot exists, its kind says what its payload is, and a string does not move while a slot holds it.
        unsafe {
            if kind == ffi::LUA_TSTRING {
                return Some(Text::bytes(payload.text));
            }
            let mut length = 0;
            let start = ffi::lua_tolstring(self.lua, self.valid(slot), &raw mut length);
            (!start.is_null()).then(|| std::slice::from_raw_parts(start.cast(), length))
        }
    }

    /// The string in `slot`, into which a number there is turned. The slots up to it can no longer change.
    pub(super) fn bytes(&self, slot: Slot) -> Option<&[u8]> {
        // SAFETY: the slot is pinned for as long as this stack can be borrowed.
        unsafe { self.borrow(slot) }.inspect(|_| self.pinned.set(self.pinned.get().max(slot)))
    }

    /// Like [`Stack::bytes`], but the slots can change again afterwards.
    #[inline]
    pub(super) fn with_bytes<T>(&self, slot: Slot, read: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let before = self.lent.replace(self.lent.get().max(slot));
        // SAFETY: the slot is lent until `read` returns.
        let result = unsafe { self.borrow(slot) }.map(read);
        self.lent.set(before);
        result
    }

    /// Passes each value on the stack to `visit`, from the first.
    #[inline]
    pub(super) fn for_each_word(&self, mut visit: impl FnMut(Word<'_>)) {
        let top = self.top();
        let before = self.lent.replace(self.lent.get().max(top));
        for place in 0..top as usize {
            // SAFETY: the slot is filled and lent, and its kind says what its payload is.
            visit(unsafe {
                let Value { payload, kind } = (*self.thread()).base.add(place).read();
                match kind {
                    ffi::LUA_TSTRING => Word::Text(Text::bytes(payload.text)),
                    ffi::LUA_TNUMBER => Word::Number(payload.number),
                    _ => Word::Other,
                }
            });
        }
        self.lent.set(before);
    }

    /// The result of `#` for a table.
    pub(super) fn length(&self, table: Slot) -> usize {
        // SAFETY: the slot holds a table.
        unsafe { ffi::lua_objlen(self.lua, self.table(table)) }
    }

    /// Whether a table surely has no keys but positions.
    pub(super) fn is_array(&self, table: Slot) -> bool {
        // SAFETY: the slot holds a table.
        unsafe { lua_isarray(self.lua, self.table(table)) != 0 }
    }

    /// Pushes a value that refers to no object, or that another slot holds.
    #[inline]
    fn push_value(&self, payload: Payload, kind: c_int) -> Slot {
        let slot = self.free();
        // SAFETY: there is room, and the collector needs no barrier for a stack.
        unsafe {
            let top = (*self.thread()).top;
            top.write(Value { payload, kind });
            (*self.thread()).top = top.add(1);
        }
        slot
    }

    #[inline]
    fn push(&self, push: impl FnOnce(*mut lua_State)) -> Slot {
        let slot = self.free();
        push(self.lua);
        slot
    }

    pub(super) fn push_nil(&self) -> Slot {
        self.push_value(Payload { number: 0.0 }, ffi::LUA_TNIL)
    }

    /// Pushes `cjson.null`.
    pub(super) fn push_null(&self) -> Slot {
        // SAFETY: there is room.
        self.push(|lua| unsafe { ffi::lua_pushlightuserdata(lua, ptr::null_mut()) })
    }

    /// Pushes a key that no script can make. A table or function would be hashed by its address, on which the pace of
    /// the collector, and so the course of a simulation, would then depend.
    pub(super) fn push_private_key(&self) -> Slot {
        // SAFETY: there is room, and Lua never follows the pointer.
        self.push(|lua| unsafe { ffi::lua_pushlightuserdata(lua, ptr::without_provenance_mut(1)) })
    }

    pub(super) fn push_boolean(&self, value: bool) -> Slot {
        self.push_value(Payload { boolean: value.into() }, ffi::LUA_TBOOLEAN)
    }

    pub(super) fn push_number(&self, value: f64) -> Slot {
        self.push_value(Payload { number: value }, ffi::LUA_TNUMBER)
    }

    /// Counts the bytes as work, because Lua hashes and compares them even if it has the string already.
    #[inline]
    pub(super) fn push_bytes(&self, value: &[u8]) -> Slot {
        self.context.work(value.len());
        let start = if value.is_empty() { c"".as_ptr() } else { value.as_ptr().cast() };
        // SAFETY: there is room, and Lua copies the bytes.
        self.push(|lua| unsafe { ffi::lua_pushlstring_(lua, start, value.len()) })
    }

    pub(super) fn push_copy(&self, slot: Slot) -> Slot {
        let Value { payload, kind } = self.value(slot);
        self.push_value(payload, if kind == ffi::LUA_TNONE { ffi::LUA_TNIL } else { kind })
    }

    /// Pushes a table with room for so many elements and other fields.
    pub(super) fn push_table(&self, elements: usize, fields: usize) -> Slot {
        let hint = |count: usize| count.min(1 << 20) as c_int;
        // SAFETY: there is room, and the sizes are far below those that raise.
        self.push(|lua| unsafe { ffi::lua_createtable(lua, hint(elements), hint(fields)) })
    }

    /// Replaces the top `upvalues` values by a function that has them as upvalues.
    pub(super) fn push_closure(&self, native: Native, upvalues: Slot) -> Slot {
        // SAFETY: there is room.
        let slot =
            self.push(|lua| unsafe { ffi::lua_pushlightuserdata(lua, native as *mut c_void) }) - upvalues;
        self.insert(slot);
        // SAFETY: `insert` has checked the slots that this pops.
        unsafe { ffi::lua_pushcclosure(self.lua, trampoline, upvalues + 1) };
        slot
    }

    /// Pushes an upvalue of the running native function; they count from 1.
    pub(super) fn push_upvalue(&self, number: u8) -> Slot {
        assert!(number > 0 && self.frame(0).is_some(), "a native function has the upvalue");
        // SAFETY: there is room, and a C function is running.
        self.push(|lua| unsafe { ffi::lua_pushvalue(lua, ffi::lua_upvalueindex(c_int::from(number) + 1)) })
    }

    /// Pops the top value into an upvalue of the running native function.
    pub(super) fn set_upvalue(&self, number: u8) {
        assert!(self.kind(self.push_upvalue(number)) != Kind::Nil, "the upvalue exists");
        self.pop();
        self.loose(self.top());
        // SAFETY: the upvalue exists, and the top is not borrowed.
        unsafe { ffi::lua_replace(self.lua, ffi::lua_upvalueindex(c_int::from(number) + 1)) };
    }

    /// Makes the calls of the function in the top slot count as work. Nil there becomes a function for `<`.
    pub(super) fn meter_calls(&self) {
        let top = self.loose(self.top());
        // SAFETY: the top is filled and not borrowed, and the closure takes its place.
        unsafe {
            if self.kind(top) == Kind::Nil || ffi::lua_iscfunction(self.lua, top) != 0 {
                ffi::lua_pushcclosure(self.lua, metered, 1);
            }
        }
    }

    pub(super) fn push_kept(&self, kept: Kept) -> Slot {
        // SAFETY: there is room, and the registry is a table.
        self.push(|lua| unsafe { ffi::lua_rawgeti_(lua, ffi::LUA_REGISTRYINDEX, kept as c_int) })
    }

    /// Pops the top value into the registry.
    pub(super) fn keep(&self, kept: Kept) {
        self.loose(self.top());
        // SAFETY: the top is filled and not borrowed.
        unsafe { ffi::lua_rawseti_(self.lua, ffi::LUA_REGISTRYINDEX, kept as c_int) };
    }

    pub(super) fn push_environment(&self) -> Slot {
        // SAFETY: there is room.
        self.push(|lua| unsafe { ffi::lua_pushvalue(lua, ffi::LUA_GLOBALSINDEX) })
    }

    /// Pops a table, which holds the globals of the chunks that are loaded from now on.
    pub(super) fn set_environment(&self) {
        self.table(self.loose(self.top()));
        // SAFETY: the top is a table and not borrowed.
        unsafe { ffi::lua_replace(self.lua, ffi::LUA_GLOBALSINDEX) };
    }

    /// Pushes the metatable of the value in `slot`, if it has one.
    pub(super) fn push_metatable(&self, slot: Slot) -> Option<Slot> {
        let free = self.free();
        // SAFETY: there is room, and the slot exists.
        (unsafe { ffi::lua_getmetatable(self.lua, self.valid(slot)) } != 0).then_some(free)
    }

    /// Pops a table, and makes it the metatable of `table`.
    pub(super) fn set_metatable(&self, table: Slot) {
        self.table(self.loose(self.top()));
        // SAFETY: both are tables, and the top is not borrowed.
        unsafe { ffi::lua_setmetatable(self.lua, self.table(table)) };
    }

    /// Replaces the key on top by its value in `table`, without metamethods.
    pub(super) fn get(&self, table: Slot) -> Slot {
        let top = self.loose(self.top());
        // SAFETY: the slot holds a table, and the top is not borrowed.
        unsafe { ffi::lua_rawget_(self.lua, self.table(table)) };
        top
    }

    /// Like [`Stack::get`], but with metamethods.
    pub(super) fn index(&self, table: Slot) -> Result<(), Raise> {
        let key = self.top();
        if self.push_metatable(table).is_none() {
            self.get(table);
            return Ok(());
        }
        self.pop();
        // SAFETY: there is room.
        self.push(|lua| unsafe { ffi::lua_pushcfunction(lua, index) });
        self.insert(key);
        self.push_copy(table);
        self.call(key, false, None)
    }

    /// Pops a value and the key below it into `table`, without metamethods.
    pub(super) fn set(&self, table: Slot) -> Result<(), Raise> {
        let key = self.loose(self.top() - 1);
        match self.kind(key) {
            Kind::Nil => return Err(self.throw("table index is nil")),
            Kind::Number if self.number(key).is_some_and(f64::is_nan) => {
                return Err(self.throw("table index is NaN"));
            }
            // SAFETY: the slot holds a table, the key is one that does not raise, and neither slot is borrowed.
            _ => unsafe { ffi::lua_rawset(self.lua, self.table(table)) },
        }
        Ok(())
    }

    #[inline]
    pub(super) fn push_element(&self, table: Slot, index: usize) -> Slot {
        // SAFETY: there is room, and the slot holds a table.
        self.push(|lua| unsafe { ffi::lua_rawgeti_(lua, self.table(table), index as c_int) })
    }

    /// Pops the top value into `table`.
    #[inline]
    pub(super) fn set_element(&self, table: Slot, index: usize) {
        self.loose(self.top());
        // SAFETY: the slot holds a table, and the top is not borrowed.
        unsafe { ffi::lua_rawseti_(self.lua, self.table(table), index as c_int) };
    }

    /// Calls `visit` with the slots of each key and value of `table`, in the order of `pairs`. It must not add keys.
    pub(super) fn for_each(
        &self,
        table: Slot,
        mut visit: impl FnMut(Slot, Slot) -> Result<(), Raise>,
    ) -> Result<(), Raise> {
        self.reserve(8)?;
        let cursor = self.push_nil();
        // SAFETY: there is room, and the cursor is nil or a key of the table: `visit` gets a copy of it.
        while unsafe { ffi::lua_next(self.lua, self.table(table)) } != 0 {
            let before = self.lent.replace(cursor);
            let visited = self.work(16).and_then(|()| visit(self.push_copy(cursor), cursor + 1));
            self.lent.set(before);
            visited?;
            self.truncate(cursor);
        }
        // Lua has passed over the empty places of the table too.
        self.work(self.context.largest_bytes.get() / 256)
    }

    fn protected(&self, act: impl FnOnce(*mut lua_State) -> c_int) -> Result<(), Raise> {
        self.check_recursion()?;
        // A function in C runs no instruction, and can read a whole string or table.
        self.work(16 + self.context.largest_bytes.get() / (SCANNED_BYTES_PER_CHECK / WORK_PER_CHECK))?;
        self.context.may_refuse.set(true);
        let status = act(self.lua);
        self.context.may_refuse.set(false);
        // A call with many results extends the frame to just hold them.
        self.room.set(self.room.get().max(self.top()));
        self.work(0)?;
        match status {
            0 => Ok(()),
            ffi::LUA_ERRMEM => {
                Err(self.stop(Stopped::Memory { bytes_max: self.context.granted_bytes.get() }))
            }
            ffi::LUA_ERRERR => Err(self.stop(Stopped::Depth)),
            _ => Err(Raise::Thrown),
        }
    }

    /// Replaces `function` and the arguments above it by its first result or by all of them, or by its error.
    pub(super) fn call(&self, function: Slot, keeps_all: bool, handler: Option<Slot>) -> Result<(), Raise> {
        let arguments = self.top() - self.loose(function);
        assert!(
            arguments >= 0 && handler.is_none_or(|slot| (1..function).contains(&slot)),
            "slots are filled"
        );
        let results = if keeps_all { ffi::LUA_MULTRET } else { 1 };
        // SAFETY: the slots are filled and not borrowed, and the call is protected.
        self.protected(|lua| unsafe { ffi::lua_pcall(lua, arguments, results, handler.unwrap_or(0)) })
    }

    /// Compiles `source`, and pushes the function or the error.
    pub(super) fn load(&self, source: &[u8], name: &CStr) -> Result<(), Raise> {
        self.free();
        if source.first() == Some(&0x1b) {
            self.push_bytes(b"user_script:1: precompiled chunks cannot be loaded");
            return Err(Raise::Thrown);
        }
        // SAFETY: there is room, the source is text and not unchecked bytecode, and the compiler is protected.
        self.protected(|lua| unsafe {
            ffi::luaL_loadbuffer(lua, source.as_ptr().cast(), source.len(), name.as_ptr())
        })
    }

    fn frame(&self, level: c_int) -> Option<ffi::lua_Debug> {
        // SAFETY: the record has only numbers and pointers, and Lua fills it in.
        unsafe {
            let mut frame = std::mem::zeroed();
            (ffi::lua_getstack(self.lua, level, &raw mut frame) != 0).then_some(frame)
        }
    }

    /// The chunk and the line of the function that is `level` calls below the running one.
    pub(super) fn position(&self, level: u8) -> Option<(Vec<u8>, i32)> {
        let mut frame = self.frame(level.into())?;
        // SAFETY: the record is that of a live frame, and these options fill in a terminated `source`.
        unsafe {
            ffi::lua_getinfo(self.lua, c"Sl".as_ptr(), &raw mut frame);
            Some((CStr::from_ptr(frame.source).to_bytes().to_vec(), frame.currentline))
        }
    }

    /// The name by which the running function was called, and whether it was called as a method.
    pub(super) fn called_as(&self) -> Option<(String, bool)> {
        let mut frame = self.frame(0)?;
        // SAFETY: the record is that of a live frame, and this option fills in terminated strings or a null name.
        unsafe {
            ffi::lua_getinfo(self.lua, c"n".as_ptr(), &raw mut frame);
            let name = (!frame.name.is_null()).then(|| CStr::from_ptr(frame.name))?;
            Some((name.to_string_lossy().into_owned(), CStr::from_ptr(frame.namewhat) == c"method"))
        }
    }
}
