/*
** What state.rs needs of Lua beyond its interface. The fields that this file uses are added by the patches in build.rs.
*/

#define LUA_CORE
#include "lstate.h"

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
