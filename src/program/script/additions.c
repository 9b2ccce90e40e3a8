/*
** Lua as one unit, in which the compiler can inline across its files, and what we add to it: the functions that the
** patches in build.rs call, and those that state.rs needs beyond Lua's interface.
**
** Invariant: a short cut gives exactly the result of the code that it skips, or leaves the case to that code.
*/

#define luaall_c
#define LUA_CORE

#include <math.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "lua.h"

#include "lgc.h"
#include "lstate.h"
#include "lstring.h"
#include "ltable.h"

/* state.rs reads and writes the stack itself. */
_Static_assert(offsetof(lua_State, top) == 16 && offsetof(lua_State, base) == 24, "as Thread in state.rs");
_Static_assert(sizeof(TValue) == 16 && offsetof(TValue, tt) == 8, "as Value in state.rs");
_Static_assert(sizeof(TString) == 24 && offsetof(TString, tsv.len) == 16, "as Text in state.rs");

/* This is called so often that the call costs as much as its work. */
static inline __attribute__((always_inline)) TValue *index2adr(lua_State *L, int idx);

/* Lua's own luaS_newlstr, which hashes a short string byte by byte. */
static TString *intern(lua_State *L, const char *str, size_t l);

static inline uint64_t load(const char *bytes, size_t count) {
  uint64_t word = 0;
  memcpy(&word, bytes, count);
  return word;
}

/*
** Finds a string that was used lately by its first and last bytes. The collector empties this cache before it frees
** any string, and `intern` keeps a string alive until then.
*/
TString *luaS_newlstr(lua_State *L, const char *str, size_t l) {
  if (l < 4 || l > 64) return intern(L, str, l);
  uint64_t first = l < 8 ? load(str, 4) : load(str, 8), last = l < 8 ? load(str + l - 4, 4) : load(str + l - 8, 8);
  uint64_t mixed = first * 0x9e3779b97f4a7c15u + (last + l) * 0xc2b2ae3d27d4eb4fu;
  TString **place = &G(L)->recentstrings[mixed >> (64 - RECENT_STRING_BITS)], *known = *place;
  if (known != NULL && known->tsv.len == l) {
    const char *text = getstr(known);
    if (l < 8     ? load(text, 4) == first && load(text + l - 4, 4) == last
        : l <= 16 ? load(text, 8) == first && load(text + l - 8, 8) == last
                  : memcmp(text, str, l) == 0)
      return known;
  }
  return *place = intern(L, str, l);
}

/*
** The place of the open upvalue for a slot of a stack among the recent ones. Lua walks a list to find it, which takes
** quadratic time in a script that defines many local functions.
*/
static inline lu_byte upvalueplace(StkId level) {
  return (uintptr_t)level / sizeof(TValue) % RECENT_UPVALUES;
}

/* Indexes a table by a position in its array or by a name, also through a read-only view. Returns 0 in other cases. */
static inline __attribute__((always_inline)) int quickget(lua_State *L, const TValue *t, const TValue *key, StkId to) {
  const TValue *found;
  if (!ttistable(t)) return 0;
  Table *table = hvalue(t);
  if (ttisstring(key)) {
    found = luaH_getstr(table, rawtsvalue(key));
    if (ttisnil(found) && table->metatable != NULL) {
      const TValue *contents = luaH_getstr(table->metatable, G(L)->tmname[TM_INDEX]);
      if (!ttistable(contents)) return 0;
      found = luaH_getstr(hvalue(contents), rawtsvalue(key));
      if (ttisnil(found)) return 0;
    }
  } else if (ttisnumber(key) && nvalue(key) >= 1 && nvalue(key) <= table->sizearray) {
    int position = (int)nvalue(key);
    found = &table->array[position - 1];
    if (position != nvalue(key) || (ttisnil(found) && table->metatable != NULL)) return 0;
  } else {
    return 0;
  }
  setobj2s(L, to, found);
  return 1;
}

/* Writes a positive integer as "%.14g" does. Returns 0 for any other number. */
static int writeinteger(char *text, lua_Number number) {
  if (!(number >= 1 && number < 1e14) || (lua_Number)(int64_t)number != number) return 0;
  char digits[14], *first = digits + sizeof digits;
  for (uint64_t left = (int64_t)number; left > 0; left /= 10) *--first = '0' + left % 10;
  size_t count = digits + sizeof digits - first;
  memcpy(text, first, count);
  text[count] = '\0';
  return 1;
}

/* Reads a text of 1 to 15 digits, which a number holds exactly. Returns 0 for any other text. */
static int readinteger(const char *text, lua_Number *number) {
  int64_t value = 0;
  int count = 0;
  while (count < 15 && text[count] >= '0' && text[count] <= '9') value = value * 10 + (text[count++] - '0');
  if (count == 0 || text[count] != '\0') return 0;
  *number = (lua_Number)value;
  return 1;
}

/* Left out are the libraries that reach files, processes and the insides of the interpreter. */
#include "lapi.c"
#include "lcode.c"
#include "ldebug.c"
#include "ldo.c"
#include "ldump.c"
#include "lfunc.c"
#include "lgc.c"
#include "llex.c"
#include "lmem.c"
#include "lobject.c"
#include "lopcodes.c"
#include "lparser.c"
#include "lstate.c"
#include "lstring.c"
#include "ltable.c"
#include "ltm.c"
#include "lundump.c"
#include "lvm.c"
#include "lzio.c"

#include "lauxlib.c"
#include "lbaselib.c"
#include "lmathlib.c"
#include "lstrlib.c"
#include "ltablib.c"

/* The only bit of an object's `marked` that the collector does not use. It keeps that bit when it changes colours. */
#define WATCHED 0x80

/* Sets whether the objects that are made from now on are watched. */
void lua_watchnew(lua_State *L, int on) {
  G(L)->birthmark = on ? WATCHED : 0;
}

/* Whether a watched object was written since the last call. */
int lua_takewritten(lua_State *L) {
  int written = G(L)->written & WATCHED;
  G(L)->written = 0;
  return written;
}

/* Whether the table at this index has nothing but its array. */
int lua_isarray(lua_State *L, int index) {
  return hvalue(index2adr(L, index))->node == dummynode;
}
