//! Builds Lua 5.1 for scripts: the source that `lua-src` ships, with patches and additions.
//!
//! Invariant: the build fails unless each patch applies in exactly one place, so no node runs Lua without them. The
//! patched source exists only in Cargo's output folder. `mlua-sys` declares Lua's functions, and builds nothing.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

struct Patch {
    file: &'static str,
    old: &'static str,
    /// In this text, `$old` stands for the old one.
    new: &'static str,
}

const PATCHES: &[Patch] = &[
    // Lua hashes at most 31 bytes of a string, so similar strings share a chain and take quadratic time. Hash all
    // bytes, and those of a long string eight at a time. Short strings keep their hash, and so their order in
    // `pairs`.
    Patch { file: "lstring.c", old: "step = (l>>5)+1;", new: "step = 1;" },
    Patch {
        file: "lstring.c",
        old: "for (l1=l; l1>=step; l1-=step)",
        new: "unsigned long long word, mixed = l; \
              for (l1 = l; l1 >= 32; l1 -= 8) { \
                memcpy(&word, str + l1 - 8, 8); \
                mixed = (mixed ^ word) * 0x9e3779b97f4a7c15ULL; \
                mixed ^= mixed >> 32; \
              } \
              for (h = (unsigned int)mixed; l1 >= step; l1 -= step)",
    },
    // The compiler joins two lists of jumps by walking the first, which takes quadratic time for a long chain of
    // `and`, `or`, `elseif` or `break`, and cannot be interrupted. Walk the shorter list.
    Patch {
        file: "lcode.c",
        old: "int list = *l1;",
        new: "int first = *l1, second = l2; \
              while ((first = getjump(fs, first)) != NO_JUMP) \
                if ((second = getjump(fs, second)) == NO_JUMP) { second = l2; l2 = *l1; *l1 = second; break; } \
              $old",
    },
    // The collector searches all of `__mode` for each table that has it, and cannot be interrupted either.
    Patch {
        file: "lgc.c",
        old: "strchr(svalue(mode), 'k')",
        new: "memchr(svalue(mode), 'k', strnlen(svalue(mode), 64))",
    },
    Patch {
        file: "lgc.c",
        old: "strchr(svalue(mode), 'v')",
        new: "memchr(svalue(mode), 'v', strnlen(svalue(mode), 64))",
    },
    // Tell whether a function has written to what its library has made. New tables, closures and upvalues get the
    // `birthmark`, and each write to one of them passes a barrier of the collector, which notes its marks.
    Patch { file: "lstate.h", old: "lu_byte currentwhite;", new: "$old lu_byte birthmark, written;" },
    Patch { file: "lstate.c", old: "g->gcstate = GCSpause;", new: "$old g->birthmark = g->written = 0;" },
    Patch { file: "lgc.c", old: "o->gch.marked = luaC_white(g)", new: "$old | g->birthmark" },
    Patch { file: "lfunc.c", old: "uv->marked = luaC_white(g)", new: "$old | g->birthmark" },
    Patch {
        file: "lgc.h",
        old: "luaC_barrier(L,p,v) {",
        new: "$old G(L)->written |= obj2gco(p)->gch.marked;",
    },
    Patch { file: "lgc.h", old: "luaC_barriert(L,t,v) {", new: "$old G(L)->written |= (t)->marked;" },
    Patch {
        file: "lapi.c",
        old: "hvalue(obj)->metatable = mt;",
        new: "$old G(L)->written |= hvalue(obj)->marked;",
    },
    // The caches of strings and of open upvalues, and the short cuts. Their functions are in `ADDITIONS`.
    Patch {
        file: "lstate.h",
        old: "TValue l_registry;",
        new: "$old TString *recentstrings[1 << RECENT_STRING_BITS]; UpVal *recentupvalues[RECENT_UPVALUES];",
    },
    Patch {
        file: "lstate.c",
        old: "g->gcdept = 0;",
        new: "$old memset(g->recentstrings, 0, sizeof g->recentstrings); \
              memset(g->recentupvalues, 0, sizeof g->recentupvalues);",
    },
    Patch { file: "lstring.c", old: "TString *luaS_newlstr (", new: "static TString *intern (" },
    Patch {
        file: "lgc.c",
        old: "g->estimate = g->totalbytes - udsize;",
        new: "$old memset(g->recentstrings, 0, sizeof g->recentstrings);",
    },
    Patch { file: "lobject.h", old: "TValue *v;  /*", new: "lu_byte place; $old" },
    Patch {
        file: "lfunc.c",
        old: "while (*pp != NULL && (p = ngcotouv(*pp))->v >= level) {",
        new: "p = g->recentupvalues[upvalueplace(level)]; \
              if (p != NULL && p->v == level && !isdead(g, obj2gco(p))) return p; \
              $old",
    },
    Patch {
        file: "lfunc.c",
        old: "uv->v = level;",
        new: "$old uv->place = upvalueplace(level); g->recentupvalues[uv->place] = uv;",
    },
    Patch {
        file: "lfunc.c",
        old: "static void unlinkupval (UpVal *uv) {",
        new: "\n#define unlinkupval(uv) (G(L)->recentupvalues[(uv)->place] = NULL, unlinkopen(uv))\n\
              static void unlinkopen (UpVal *uv) {",
    },
    Patch {
        file: "lvm.c",
        old: "Protect(luaV_gettable(L, &g, rb, ra))",
        new: "if (!quickget(L, &g, rb, ra)) $old",
    },
    Patch {
        file: "lvm.c",
        old: "Protect(luaV_gettable(L, RB(i), RKC(i), ra))",
        new: "if (!quickget(L, RB(i), RKC(i), ra)) $old",
    },
    Patch { file: "lvm.c", old: "lua_number2str(s, n);", new: "if (!writeinteger(s, n)) $old" },
    Patch {
        file: "lobject.c",
        old: "*result = lua_str2number(s, &endptr);",
        new: "if (readinteger(s, result)) return 1; $old",
    },
    // Each table without an array asks for no bytes, and frees none.
    Patch {
        file: "lmem.c",
        old: "block = (*g->frealloc)",
        new: "if (osize == 0 && nsize == 0) return NULL; $old",
    },
    // The only hook is that which counts instructions, and all bytecode comes from the compiler.
    Patch {
        file: "lvm.c",
        old: "(L->hookmask & (LUA_MASKLINE | LUA_MASKCOUNT)) &&\n        \
              (--L->hookcount == 0 || L->hookmask & LUA_MASKLINE)",
        new: "__builtin_expect(--L->hookcount == 0, 0)",
    },
    Patch { file: "lvm.c", old: "switch (GET_OPCODE(i)) {", new: "$old default: __builtin_unreachable();" },
];

/// Our own functions in C. This file includes those of Lua.
const ADDITIONS: &str = "script/additions.c";

/// The argument with which this program builds Lua as it is.
const UNPATCHED: &str = "unpatched";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed={ADDITIONS}");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo names the output folder"));
    let unpatched = out.join(UNPATCHED);
    let patched = out.join("patched");
    if env::args().nth(1).as_deref() == Some(UNPATCHED) {
        lua_src::Build::new().out_dir(unpatched).opt_level("0").debug(false).build(lua_src::Lua51);
        return;
    }
    fs::create_dir_all(&patched).expect("the output folder is writable");
    for path in files(&find_source(&unpatched)) {
        let name = path.file_name().and_then(|name| name.to_str()).expect("Lua's files have plain names");
        let text = fs::read_to_string(&path).expect("Lua's source is readable");
        let text = PATCHES.iter().filter(|patch| patch.file == name).fold(text, apply);
        fs::write(patched.join(name), text).expect("the output folder is writable");
    }
    assert!(PATCHES.iter().all(|patch| patched.join(patch.file).exists()), "each patch has its file");
    compile(&patched);
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("the folder is readable").path()).collect();
    paths.sort();
    paths
}

/// `lua-src` builds its source, but does not say where that is. The C compiler does: with `-MD`, it writes a rule
/// of `make` for each object, in which the source follows the colon. The flag can only be passed in `CFLAGS`.
fn find_source(unpatched: &Path) -> PathBuf {
    let flags = format!("{} -MD", env::var("CFLAGS").unwrap_or_default());
    let program = env::current_exe().expect("the build script has a path");
    let status = Command::new(program).arg(UNPATCHED).env("CFLAGS", flags).status();
    assert!(status.is_ok_and(|status| status.success()), "lua-src builds Lua");
    let rule = files(&unpatched.join("lib"))
        .into_iter()
        .find(|path| path.to_string_lossy().ends_with("lstring.d"))
        .and_then(|path| fs::read_to_string(path).ok())
        .expect("the C compiler writes dependencies with -MD");
    let (_, prerequisites) = rule.split_once(".o:").expect("the rule is that of an object");
    let (folder, _) = prerequisites.split_once("/lstring.c").expect("the rule names the source");
    let folder = folder.trim_start_matches([' ', '\\', '\n']);
    folder.replace("\\ ", " ").replace("\\#", "#").replace("$$", "$").into()
}

fn apply(mut text: String, patch: &Patch) -> String {
    let places: Vec<_> = text.match_indices(patch.old).map(|(place, _)| place).collect();
    let [place] = places[..] else { panic!("{} has `{}` {} times", patch.file, patch.old, places.len()) };
    text.replace_range(place..place + patch.old.len(), &patch.new.replace("$old", patch.old));
    text
}

fn compile(folder: &Path) {
    let mut build = cc::Build::new();
    build.include(folder).file(ADDITIONS).define("RECENT_STRING_BITS", "9").define("RECENT_UPVALUES", "128");
    // Functions that another library could replace would not be inlined.
    build.flag("-fvisibility=hidden");
    // Scripts choose integers that overflow in Lua's libraries, which must not be undefined behaviour.
    build.warnings(false).define("LUA_USE_POSIX", None).flag("-fwrapv");
    if env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_some() {
        // Lua checks each call of its interface, and its own invariants.
        build.define("LUA_USE_APICHECK", None).define("lua_assert", "assert").opt_level(1).debug(true);
    }
    // `mlua-sys` calls Lua too, and comes later on the linker's command line.
    build.link_lib_modifier("+whole-archive").compile("lua");
}
