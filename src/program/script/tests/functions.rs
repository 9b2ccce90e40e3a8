//! A call that writes to its library has the top level run again, and a call that only reads pays nothing for it.

use super::*;

/// Calls a function three times. Returns its reply, how often the top level has run, and how often the last call has
/// looked at the clock.
fn call_thrice(top: &str, body: &str) -> (String, usize, usize) {
    let code = format!("server.log(0, 'top') {top} server.register_function('f', function() {body} end)");
    let Bench { interpreter: Interpreter { mut libraries, .. }, mut host, words, looks, resp, seed, .. } =
        Bench::new();
    let compiled = libraries.compile(Sha::of(code.as_bytes()), code.as_bytes()).unwrap();
    let keys = words.arguments();
    let memory_bytes_max = BYTES_MAX;
    let reply_bytes_max = BYTES_MAX;
    let call = Call { keys, key_count: 1, resp, seed, memory_bytes_max, reply_bytes_max };
    let [first, second, third] = [(); 3].map(|()| {
        let mut out = Vec::new();
        host.looks_left = looks;
        libraries.call(compiled, 0, &call, &mut host, &mut out).unwrap();
        String::from_utf8(out).unwrap().replace("\r\n", " ").trim_end().to_owned()
    });
    assert!(first == second && second == third, "{code}: {first}, {second}, {third}");
    (first, host.logged.len(), looks - host.looks_left)
}

#[test]
fn each_kind_of_write_has_the_top_level_run_again() {
    for (top, body) in [
        ("local n = 0", "n = n + 1 return n"),
        ("local n = 0", "coroutine.wrap(function() n = n + 1 end)() return n"),
        ("local n = 0", "collectgarbage() collectgarbage() n = n + 1 collectgarbage() return n"),
        ("local t = {n = 0}", "t.n = t.n + 1 return t.n"),
        ("local t = {{1}}", "collectgarbage() local n = t[1][1] t[1][1] = nil return n"),
        ("local t = {[{}] = 1}", "local key = next(t) key[#key + 1] = 1 return #key"),
        ("local t = {}", "rawset(t, #t + 1, 1) return #t"),
        ("local t = {}", "setmetatable({}, {__newindex = t})[#t + 1] = 1 return #t"),
        ("local t = {}", "table.insert(t, 1) return #t"),
        ("local t = {2, 1}", "return table.remove(t)"),
        ("local t = {1, 0}", "local first = t[1] table.sort(t) return first"),
        ("local t = {}", "local old = getmetatable(t) setmetatable(t, {}) return old or 1"),
        ("local t = {}", "pcall(function() t[#t + 1] = 1 error() end) return #t"),
        ("local words = ('a bb'):gmatch('%a+')", "return #words()"),
    ] {
        let (reply, runs, _) = call_thrice(top, body);
        assert_eq!((reply.as_str(), runs), (":1", 3), "{body}");
    }
}

#[test]
fn a_call_may_write_to_what_it_has_made() {
    let top = "local class = {one = 1} class.__index = class \
               local function counter() local n = 0 return function() n = n + 1 return n end end";
    for body in [
        "return counter()()",
        "local t = setmetatable({}, class) t.copy = t.one collectgarbage() return t.copy",
        "local t = {} for key in pairs(class) do table.insert(t, key) end table.sort(t) return #t - 1",
        "tostring(class) loadstring('return 1')() return #('a bb'):gmatch('%a+')()",
    ] {
        let (reply, runs, _) = call_thrice(top, body);
        assert_eq!((reply.as_str(), runs), (":1", 1), "{body}");
    }
}

#[test]
fn a_call_does_no_work_for_the_constants_of_its_library() {
    let top = "local rates = {} for i = 1, 10000 do rates['zone' .. i] = i end";
    assert_eq!(call_thrice(top, "return rates.zone7"), (":7".into(), 1, 0));
}
