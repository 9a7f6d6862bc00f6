//! Builds Lua 5.1.5 from the sources in the `lua-src` crate, with the changes in [`PATCHES`].
//!
//! `mlua-sys` is told that Lua is linked externally. The build fails if the text that a patch
//! replaces does not occur exactly once, so a new version of `lua-src` cannot drop one silently.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// A replacement in one source file.
struct Patch {
    file: &'static str,
    old: &'static str,
    new: &'static str,
}

const PATCHES: &[Patch] = &[
    // Lua interns every string, and hashes at most 32 of its bytes. Strings that differ only in
    // the other bytes share one hash chain, which takes quadratic time. Hash all bytes. Short
    // strings get the hash that Redis gives them, so that `pairs` visits keys in the same order.
    Patch {
        file: "lstring.c",
        old: "size_t step = (l>>5)+1;",
        new: "size_t step = 1;",
    },
    Patch {
        file: "lstring.c",
        old: "for (l1=l; l1>=step; l1-=step)",
        new: "extern unsigned int mds_lua_hash(const char *bytes, size_t length);
  if (l > 256) h = mds_lua_hash(str, l);
  else for (l1=l; l1>=step; l1-=step)",
    },
    // One instruction can copy megabytes. After a long string, call the count hook, which checks
    // the script's limits, at the next instruction.
    Patch {
        file: "lstring.c",
        old: "  for (o = G(L)->strt.hash[",
        new: "  if (l >= LONG_STRING_BYTES) L->hookcount = 1;
  for (o = G(L)->strt.hash[",
    },
    // The incremental collector falls behind a few large allocations, and a failed allocation does
    // not trigger it. Run a whole cycle whenever the heap has grown by GARBAGE_BYTES_MAX, and
    // before a long string takes the heap beyond that threshold.
    Patch {
        file: "luaconf.h",
        old: "#define LUAI_GCMUL\t200",
        new: "#define LUAI_GCMUL\t0",
    },
    Patch {
        file: "lgc.c",
        old: "(g->estimate/100) * g->gcpause",
        new: "g->totalbytes + GARBAGE_BYTES_MAX",
    },
    Patch {
        file: "lgc.h",
        old: "#define luaC_checkGC(L)",
        new: "#define luaC_makeroom(L,n) \\
  { if ((n) >= LONG_STRING_BYTES && G(L)->totalbytes + (n) >= G(L)->GCthreshold) luaC_fullgc(L); }

#define luaC_checkGC(L)",
    },
    Patch {
        file: "lapi.c",
        old: "setsvalue2s(L, L->top, luaS_newlstr(L, s, len));",
        new: "luaC_makeroom(L, len);
  setsvalue2s(L, L->top, luaS_newlstr(L, s, len));",
    },
    // Concatenation needs a buffer and the result. A collection may move the stack.
    Patch {
        file: "lvm.c",
        old: "buffer = luaZ_openspace(L, &G(L)->buff, tl);",
        new: "luaC_makeroom(L, 2*tl);
      top = L->base + last + 1;
      buffer = luaZ_openspace(L, &G(L)->buff, tl);",
    },
    // A table cannot collect garbage while it is resized. So request a collection when the next
    // doubling of a large block would pass the threshold, and check for it before the count hook.
    Patch {
        file: "lmem.c",
        old: "g->totalbytes = (g->totalbytes - osize) + nsize;",
        new: "g->totalbytes = (g->totalbytes - osize) + nsize;
  if (nsize >= LONG_STRING_BYTES && g->totalbytes + 2*nsize >= g->GCthreshold) g->GCthreshold = 0;",
    },
    Patch {
        file: "lvm.c",
        old: "luaD_callhook(L, LUA_HOOKCOUNT, -1);",
        new: "luaC_checkGC(L);
    luaD_callhook(L, LUA_HOOKCOUNT, -1);",
    },
    // Lua and mlua turn a failed allocation into various errors, which a script could catch.
    Patch {
        file: "lmem.c",
        old: "luaD_throw(L, LUA_ERRMEM);",
        new: "{ extern void mds_lua_refused(void); mds_lua_refused(); luaD_throw(L, LUA_ERRMEM); }",
    },
    // mlua pushes two C functions for each string or table that it creates under a memory limit.
    // Lua 5.1 allocates a closure for each, and has to collect it. Keep one closure for each
    // function without upvalues in the registry.
    Patch {
        file: "lapi.c",
        old: "LUA_API void lua_pushcclosure (lua_State *L, lua_CFunction fn, int n) {",
        new: "static void pushnewcclosure (lua_State *L, lua_CFunction fn, int n);

LUA_API void lua_pushcclosure (lua_State *L, lua_CFunction fn, int n) {
  Table *kept = hvalue(registry(L));
  const TValue *closure;
  TValue key;
  if (n > 0) {
    pushnewcclosure(L, fn, n);
    return;
  }
  setpvalue(&key, (void *)fn);
  closure = luaH_get(kept, &key);
  if (ttisfunction(closure)) {
    setobj2s(L, L->top, closure);
    api_incr_top(L);
    return;
  }
  pushnewcclosure(L, fn, 0);
  setobj2t(L, luaH_set(L, kept, &key), L->top - 1);
  luaC_barriert(L, kept, L->top - 1);
}

static void pushnewcclosure (lua_State *L, lua_CFunction fn, int n) {",
    },
    // A library stays loaded while its functions leave its variables alone. Mark the tables and
    // upvalues that it creates with the free bit of the collector, and report writes to them.
    Patch {
        file: "lgc.h",
        old: "#define luaC_barrier(L,p,v)",
        new: "extern int mds_lua_is_loading(void);
extern void mds_lua_library_changes(void);
#define LIBRARYBIT 7
#define luaC_markowner(o) { if (mds_lua_is_loading()) l_setbit((o)->marked, LIBRARYBIT); }
#define luaC_notewrite(o) { if (testbit((o)->marked, LIBRARYBIT)) mds_lua_library_changes(); }

#define luaC_barrier(L,p,v)",
    },
    Patch {
        file: "ltable.c",
        old: "luaC_link(L, obj2gco(t), LUA_TTABLE);",
        new: "luaC_link(L, obj2gco(t), LUA_TTABLE); luaC_markowner(t);",
    },
    Patch {
        file: "lfunc.c",
        old: "uv->marked = luaC_white(g);",
        new: "uv->marked = luaC_white(g); luaC_markowner(uv);",
    },
    Patch {
        file: "ltable.c",
        old: "const TValue *p = luaH_get(t, key);",
        new: "const TValue *p = luaH_get(t, key); luaC_notewrite(t);",
    },
    Patch {
        file: "ltable.c",
        old: "const TValue *p = luaH_getnum(t, key);",
        new: "const TValue *p = luaH_getnum(t, key); luaC_notewrite(t);",
    },
    Patch {
        file: "lapi.c",
        old: "hvalue(obj)->metatable = mt;",
        new: "hvalue(obj)->metatable = mt; luaC_notewrite(hvalue(obj));",
    },
    Patch {
        file: "lvm.c",
        old: "setobj(L, uv->v, ra);",
        new: "setobj(L, uv->v, ra); luaC_notewrite(uv);",
    },
    // mlua keeps every value that Rust refers to on one stack of this size. It has to hold the
    // 8,000 arguments that Redis allows, and the engine's own references. The limit must stay
    // below 10,000, where Lua's pseudo-indices begin.
    Patch {
        file: "luaconf.h",
        old: "#define LUAI_MAXCSTACK\t8000",
        new: "#define LUAI_MAXCSTACK\t9900",
    },
];

/// Length from which a string counts as long in the patches.
const LONG_STRING_BYTES: usize = 16 * 1024;

/// Growth of the heap between two garbage collections. The crate reads it from the environment.
const GARBAGE_BYTES_MAX: usize = 16 * 1024 * 1024;

type Outcome<T> = Result<T, Box<dyn Error>>;

fn main() -> Outcome<()> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-env=LUA_GARBAGE_BYTES_MAX={GARBAGE_BYTES_MAX}");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let patched = out.join("lua");
    fs::create_dir_all(&patched)?;
    let mut files = Vec::new();
    for entry in fs::read_dir(find_sources(&out.join("probe"))?)? {
        let entry = entry?;
        let copy = patched.join(entry.file_name());
        // Not `fs::copy`, which would keep a read-only mode.
        fs::write(&copy, fs::read(entry.path())?)?;
        files.extend(copy.extension().is_some_and(|it| it == "c").then_some(copy));
    }
    // For reproducible binaries.
    files.sort();
    for Patch { file, old, new } in PATCHES {
        let text = fs::read_to_string(patched.join(file))?;
        if text.matches(old).count() != 1 {
            return Err(format!("Lua's {file} does not contain `{old}` exactly once").into());
        }
        fs::write(patched.join(file), text.replace(old, new))?;
    }
    cc::Build::new()
        .files(files)
        .define("LUA_USE_POSIX", None)
        .define("LONG_STRING_BYTES", &*LONG_STRING_BYTES.to_string())
        .define("GARBAGE_BYTES_MAX", &*GARBAGE_BYTES_MAX.to_string())
        .warnings(false)
        // mlua, which calls Lua, comes after this crate on the linker's command line.
        .link_lib_modifier("+whole-archive")
        .try_compile("lua5.1")?;
    Ok(())
}

/// The directory of Lua's sources. `lua-src` does not expose it, so this runs its build with `-M`:
/// the compiler then writes the paths of its inputs, as a make rule, in place of each object file.
fn find_sources(probe: &Path) -> Outcome<PathBuf> {
    let flags = env::var("CFLAGS").unwrap_or_default();
    // SAFETY: the build script has no other thread here.
    unsafe { env::set_var("CFLAGS", format!("{flags} -M")) };
    let built = lua_src::Build::new()
        .out_dir(probe)
        .try_build(lua_src::Lua51);
    // SAFETY: the compilers have exited, and so has any thread that waited for them.
    unsafe { env::set_var("CFLAGS", flags) };
    for entry in fs::read_dir(built?.lib_dir())? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with("lapi.o") {
            let rule = fs::read_to_string(path)?.replace("\\\n", "");
            let inputs = rule.split_once(": ").map(|(_, inputs)| inputs);
            if let Some((directory, _)) = inputs.and_then(|it| it.split_once("lapi.c")) {
                return Ok(directory.trim().replace("\\ ", " ").into());
            }
        }
    }
    Err("the C compiler did not report where Lua's sources are".into())
}
