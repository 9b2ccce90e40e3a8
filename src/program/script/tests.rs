//! Tests of the interpreter with a fake host. Expected replies and texts are those of Valkey 9.1, except at limits.

mod functions;
mod generated;

use super::source::ScriptFlags;
use super::state::Strain;
use super::*;
use crate::config::WORK_PER_CHECK;
use annulus_command::config::SOURCE_BYTES_MAX;
use annulus_command::words::Words;

const BYTES_MAX: usize = 128 << 20;

/// Its time is a number of looks at the clock.
struct Fake {
    looks_left: usize,
    logged: Vec<(u8, Vec<u8>)>,
}

impl Host for Fake {
    fn call(
        &mut self,
        command: &Arguments<'_>,
        resp: RespVersion,
        out: &mut Vec<u8>,
    ) -> Result<usize, HostStop> {
        match &command[0] {
            b"echo" => reply::bulk(out, &command[1]),
            b"raw" => out.extend_from_slice(&command[1]),
            b"count" => reply::integer(out, command.len() as i64),
            b"null" => reply::null(out, resp),
            b"stop" => return Err(HostStop),
            _ => reply::error(out, "WRONG command"),
        }
        Ok(WORK_PER_CHECK)
    }

    fn may(&mut self, command: &Arguments<'_>) -> Option<bool> {
        (&command[0] == b"echo").then(|| command.len() == 2)
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        self.logged.push((level, text.to_vec()));
    }

    fn is_overdue(&mut self, _: usize) -> bool {
        self.looks_left = self.looks_left.saturating_sub(1);
        self.looks_left == 0
    }
}

struct Bench {
    interpreter: Interpreter,
    host: Fake,
    looks: usize,
    resp: RespVersion,
    seed: u64,
    bytes_max: usize,
    /// The one key, followed by `ARGV`.
    words: Words,
}

impl Bench {
    /// `KEYS` is `{"k"}`, and `ARGV` is `{"a", "b"}`. With `SCRIPTS_COLLECT` set, every hook collects all garbage.
    fn new() -> Self {
        let host = Fake { looks_left: 0, logged: Vec::new() };
        let strain = Strain { collects: std::env::var_os("SCRIPTS_COLLECT").is_some(), ..Strain::default() };
        let interpreter = Interpreter { strain, ..Interpreter::default() };
        let mut words = Words::default();
        for word in [b"k", b"a", b"b"] {
            words.push(word);
        }
        Self {
            interpreter,
            host,
            looks: 100_000,
            resp: RespVersion::Two,
            seed: 1,
            bytes_max: BYTES_MAX,
            words,
        }
    }

    fn run_raw(&mut self, source: &str) -> Result<Vec<u8>, Stopped> {
        let call = Call {
            keys: self.words.arguments(),
            key_count: 1,
            resp: self.resp,
            seed: self.seed,
            memory_bytes_max: self.bytes_max,
            reply_bytes_max: self.bytes_max,
        };
        let mut out = b"before".to_vec();
        self.host.looks_left = self.looks;
        let ran =
            self.interpreter.run(&Script::new(source.as_bytes()).unwrap(), &call, &mut self.host, &mut out);
        let reply = out.strip_prefix(b"before").unwrap();
        assert_eq!(ran.is_err(), reply.is_empty(), "{source}");
        ran.map(|()| reply.to_vec())
    }

    /// Returns the reply with a space for each line break.
    fn run(&mut self, source: &str) -> Result<String, Stopped> {
        let reply = self.run_raw(source)?;
        Ok(reply.escape_ascii().to_string().replace("\\r\\n", " ").trim_end().to_owned())
    }

    fn replies(&mut self, cases: &[(&str, &str)]) {
        for (source, reply) in cases {
            assert_eq!(self.run(source).as_deref(), Ok(*reply), "{source}");
        }
    }

    /// Each expression has these values, or this error.
    fn values(&mut self, cases: &[(&str, &str)]) {
        for (expression, values) in cases {
            let source = format!(
                "local all = {{pcall(function() return {expression} end)}} \
                 for i = 2, #all do all[i] = tostring(all[i]) end return table.concat(all, '|', 2)"
            );
            let reply =
                self.run(&source).unwrap().replace("\\'", "'").replace("\\\"", "\"").replace("\\\\", "\\");
            let text = reply.split_once(' ').map_or("", |(_, text)| text);
            assert_eq!(text.trim_start_matches("user_script:1: "), *values, "{expression}");
        }
    }

    fn stops(&mut self, reason: Stopped, sources: &[&str]) {
        for source in sources {
            assert_eq!(self.run(source), Err(reason), "{source}");
            self.replies(&[("return redis.call('echo', KEYS[1])", "$1 k")]);
        }
    }
}

#[test]
fn a_digest_is_sha1_in_either_case() {
    let sha = Sha::of(b"return 'loaded'");
    assert_eq!(&sha.hex(), b"b534286061d4b9e4026607613b95c06c06015ae8");
    assert_eq!(Sha::parse(&sha.hex().to_ascii_uppercase()), Some(sha));
    assert_eq!(sha.bytes()[0], 0xb5);
    assert_eq!((Sha::parse(&sha.hex()[1..]), Sha::parse(&[b'g'; 40])), (None, None));
}

#[test]
fn the_first_line_declares_flags() {
    let flags = |source: &str| {
        Script::new(source.as_bytes())
            .map(|script| script.flags())
            .map_err(|text| String::from_utf8(text).unwrap())
    };
    assert_eq!(flags("return 1"), Ok(ScriptFlags::default()));
    let all = ScriptFlags { has_shebang: true, no_writes: true, allow_oom: true };
    assert_eq!(flags("#!lua flags=no-writes,allow-stale,allow-oom\n"), Ok(all));
    assert_eq!(flags("#!lua").unwrap_err(), "ERR Invalid script shebang");
    assert_eq!(flags("#!js\n").unwrap_err(), "ERR Could not find scripting engine 'js'");
    assert_eq!(flags("#!lua flags=x\n").unwrap_err(), "ERR Unexpected flag in script shebang: x");
    assert!(flags(&" ".repeat(SOURCE_BYTES_MAX + 1)).unwrap_err().contains("longer than"));
    Bench::new().replies(&[("#!lua\nerror('a')", "-ERR user_script:2: a script: on @user_script:2.")]);
}

#[test]
fn compiled_scripts_are_bounded_and_compiled_again() {
    let mut bench = Bench::new();
    let error = bench.interpreter.compile(&Script::new(b"return (").unwrap()).unwrap_err();
    assert_eq!(
        error,
        b"ERR Error compiling script (new function): user_script:1: unexpected symbol near '<eof>'"
    );
    for number in (0..COMPILED_MAX + 5).chain([0, COMPILED_MAX]) {
        assert_eq!(bench.run(&format!("return {number}")), Ok(format!(":{number}")));
        assert!(bench.interpreter.cache.places.len() <= COMPILED_MAX);
    }
}

#[test]
fn results_become_replies() {
    let typed = "return {{double=1.5}, {map={a=1}}, {set={a=1}}, {big_number='1'}, false, \
                 {verbatim_string={format='md', string='x'}}}";
    let mut bench = Bench::new();
    bench.replies(&[
        ("return {KEYS, ARGV, -3.9, true, false, nil, 1}", "*5 *1 $1 k *2 $1 a $1 b :-3 :1 $-1"),
        ("return {{ok='a\\nb'}, redis.error_reply('x'), redis.error_reply('-A b')}", "*3 +a b -ERR x -A b"),
        ("return setmetatable({}, {__index=error})", "*0"),
        ("redis.setresp(3) return {true, false}", "*2 :1 :0"),
        (typed, "*6 $3 1.5 *2 $1 a :1 *1 $1 a $1 1 $-1 $1 x"),
    ]);
    bench.resp = RespVersion::Three;
    bench.replies(&[
        (typed, "*6 ,1.5 %1 $1 a :1 ~1 $1 a (1 _ =5 md :x"),
        ("redis.setresp(3) return {true, false}", "*2 #t #f"),
    ]);
}

#[test]
fn replies_of_commands_become_values() {
    let mut bench = Bench::new();
    bench.resp = RespVersion::Three;
    for reply in ["*3 :1 +OK -A b", "%1 $1 a ~1 ,1.5", "*3 #t (12 =5 txt:a", "_"] {
        let raw = format!("{reply} ").replace(' ', "\\r\\n").replace("-A\\r\\n", "-A ");
        bench.replies(&[(&format!("redis.setresp(3) return redis.call('raw', '{raw}')"), reply)]);
    }
    bench.values(&[
        ("redis.call('null'), redis.call('raw', '*-1\\r\\n')", "false|false"),
        ("redis.pcall('x').err, pcall(redis.call, 'x')", "WRONG command|false|WRONG command"),
        (
            "redis.call('echo', 2^53), redis.call('echo', 0.1), redis.call('echo', 5e18)",
            "9007199254740992|0.1|5e+18",
        ),
        ("redis.call('count', ('a'):rep(7990):byte(1, -1))", "7991"),
        ("redis.call('echo', {})", "ERR Command arguments must be strings or integers"),
        ("redis.acl_check_cmd('echo', 1), redis.acl_check_cmd('echo')", "true|false"),
        ("redis.acl_check_cmd('x')", "ERR Invalid command passed to server.acl_check_cmd()"),
        ("server.log(server.LOG_WARNING, 'a', 1)", ""),
    ]);
    assert_eq!(bench.host.logged, [(3, b"a 1".to_vec())]);
}

#[test]
fn errors_name_their_line() {
    Bench::new().replies(&[
        ("\nredis.call('x')", "-WRONG command script: on @user_script:2."),
        ("error({})", "-ERR unknown error script: on @user_script:1."),
        ("error('stack overflow', 0)", "-ERR stack overflow script: on @user_script:1."),
        ("table.sort({1, 'a'})", "-ERR attempt to compare string with number script: on @user_script:1."),
    ]);
}

/// Each look advances the time of a simulation, which must not depend on where the objects of a state lie.
#[test]
fn every_interpreter_looks_at_the_clock_equally_often() {
    let mut benches: Vec<Bench> = (0..8).map(|_| Bench::new()).collect();
    for step in 0..300 {
        let length = if step % 7 == 0 { 16_000 } else { step };
        let source = format!("return #string.rep('payload!', {length})");
        benches.iter_mut().for_each(|bench| _ = bench.run(&source).unwrap());
        let looks: Vec<usize> = benches.iter().map(|bench| bench.looks - bench.host.looks_left).collect();
        assert_eq!(looks, [looks[0]; 8], "in step {step}");
    }
}

#[test]
fn nothing_shared_can_be_changed() {
    let mut bench = Bench::new();
    for source in [
        "a = 1",
        "redis = 1",
        "redis.call = 1",
        "rawset(_G, 'a', 1)",
        "setmetatable(string, {})",
        "table.insert(math, 1)",
        "getmetatable(_G).__index = {}",
        "getmetatable('').__index.rep = 1",
        "select(2, pairs(cjson)).a = 1",
        "rawget(_G, 'bit').a = 1",
        "loadstring('a = 1')()",
        "coroutine.wrap(function() loadstring('a = 1')() end)()",
    ] {
        assert!(bench.run(source).unwrap().contains("Attempt to modify a readonly table"), "{source}");
    }
    for name in
        ["a", "io", "debug", "require", "dofile", "loadfile", "print", "setfenv", "getfenv", "newproxy"]
    {
        bench.values(&[(name, &format!("Script attempted to access nonexistent global variable '{name}'"))]);
    }
    bench.values(&[("next(os), (loadstring(string.dump(function() end))) == nil", "clock|true")]);
}

#[test]
fn a_run_depends_only_on_its_inputs() {
    let source = "local seen = {math.random(1e9), tostring({}), cjson.encode(1/3), os.clock() * 1e6, #KEYS, \
                  type(redis.call('null')), collectgarbage('count')} \
                  cjson.encode_number_precision(2) redis.setresp(3) KEYS[2] = 1 return seen";
    let mut bench = Bench::new();
    let first = bench.run(source).unwrap();
    assert_eq!(bench.run(source).unwrap(), first);
    bench.seed = 2;
    assert_ne!(bench.run(source).unwrap(), first);
}

#[test]
fn replaced_functions_of_lua_behave_like_the_originals() {
    Bench::new().values(&[
        ("('a.b'):find('.', 1, true)", "2|2"),
        ("('key:12'):find('(%a+):()(%d-)$')", "1|6|key|5|12"),
        ("('f(a(b)) aa'):match('(%b()) %f[%w]([^%s])%2')", "(a(b))|a"),
        ("string.gsub(123, 2, '%0%%')", "12%3|1"),
        ("('abc'):gsub('', '-', 3)", "-a-b-c|3"),
        ("('ab'):gsub('.', setmetatable({a = false}, {__index = function(_, key) return key:upper() end}))", "aB|2"),
        ("('a=1'):gsub('(.)=(.)', function(key, value) return value .. key end)", "1a|1"),
        ("('a=1,b=2'):gmatch('(%a)=(%d)')()", "a|1"),
        ("('a'):match('[a')", "malformed pattern (missing ']')"),
        ("#('a'):rep({})", "bad argument #1 to 'rep' (number expected, got table)"),
        ("('ab'):rep('2'), (''):rep(2^40)", "abab|"),
        ("unpack({}, -2^31, 2^31 - 1)", "too many results to unpack"),
        ("xpcall(function() error({}) end, type)", "false|table"),
        ("coroutine.wrap(function(a) coroutine.yield(a, 2) end)(1)", "1|2"),
        ("pcall(coroutine.wrap(function() error('a', 0) end))", "false|a"),
    ]);
}

#[test]
fn json_is_that_of_cjson() {
    Bench::new().values(&[
        (
            "cjson.encode({1e15, 1/3, -5, {}, {a = cjson.null}, [7] = '/\\0'})",
            r#"[1e+15,0.33333333333333,-5,{},{"a":null},null,"\/\u0000"]"#,
        ),
        ("cjson.encode({[100] = 1})", "Cannot serialise table: excessively sparse array"),
        ("cjson.encode(0/0)", "Cannot serialise number: must not be NaN or Inf"),
        (
            "cjson.encode_invalid_numbers('null'), cjson.encode(0/0), cjson.new().encode_invalid_numbers()",
            "null|null|false",
        ),
        (
            r#"unpack(cjson.decode('{"a": [0.3e-3, 0x1F, true, "\\ud83d\\ude00"]}').a)"#,
            r"0.0003|31|true|\xf0\x9f\x98\x80",
        ),
        ("cjson.decode('[1,')", "Expected value but found T_END at character 4"),
        (
            "cjson.decode_max_depth(2), cjson.decode('[[[')",
            "Found too many nested data structures (3) at character 3",
        ),
    ]);
}

#[test]
fn binary_libraries_pack_and_unpack() {
    Bench::new().values(&[
        (
            "cmsgpack.pack(-200, 1.5, {true}, {a = 200})",
            r"\xd1\xff8\xca?\xc0\x00\x00\x91\xc3\x81\xa1a\xcc\xc8",
        ),
        ("cmsgpack.unpack(cmsgpack.pack(-2^40, 0.1, 'a'))", "-1099511627776|0.1|a"),
        ("cmsgpack.unpack_limit('\\1\\2\\3', 2)", "2|1|2"),
        ("cmsgpack.unpack('\\221\\255\\255\\255\\255')", "Missing bytes in input."),
        ("struct.pack('>!2bhs', 1, -2, 'a'), struct.size('!bd')", r"\x01\x00\xff\xfea\x00|16"),
        ("struct.unpack('<i3Bc0', '\\255\\255\\255\\2abc')", "-1|ab|7"),
        (
            "bit.tohex(65535, -2^31), bit.bxor('1', 2), bit.arshift(-256, 36), bit.tobit(2^32 + 5)",
            "0000FFFF|3|-16|5",
        ),
    ]);
}

#[test]
fn time_ends_a_script_wherever_it_is_spent() {
    let mut bench = Bench::new();
    bench.looks = 30;
    let spin = "local function spin() while true do end end ";
    bench.stops(
        Stopped::Time,
        &[
            &format!("{spin} while true do pcall(spin) end"),
            &format!("{spin} while true do xpcall(spin, spin) end"),
            &format!("{spin} xpcall(error, spin) return 1"),
            &format!("{spin} while true do coroutine.resume(coroutine.create(spin)) end"),
            &format!("{spin} coroutine.wrap(function() while true do pcall(coroutine.wrap(spin)) end end)()"),
            &format!("{spin} return load(spin)"),
            "return pcall(string.find, ('a'):rep(40), ('a*'):rep(40) .. 'b')",
            "return ('a'):rep(1e5):find(('a'):rep(5e4) .. 'b', 1, true)",
            "return ('('):rep(1e5):gsub('%b()', '')",
            "return ('a'):rep(1e5):gmatch('.-b')()",
            "local t, s = {}, ('a'):rep(1e5) for i = 1, 100 do t[i] = s end table.sort(t)",
            "table.insert({}, -2^31, 1)",
            "local t = {} for i = 1, 16 do t = {t, t, t, t} end return cmsgpack.pack(t)",
            "local t = {} for i = 1, 60 do t = {t, t} end return cjson.encode(t)",
            "local t = {} for i = 1, 60 do t = {t, t} end return t",
        ],
    );
}

#[test]
fn memory_is_limited_but_garbage_is_collected() {
    let mut bench = Bench::new();
    bench.stops(
        Stopped::Memory { bytes_max: BYTES_MAX },
        &[
            "return pcall(string.rep, 'ab', 2^62)",
            "local s = ('a'):rep(1e6) pcall(function() while true do s = s .. s .. s .. s end end) return 1",
            "local t, s = {}, ('a'):rep(1e6) for i = 1, 200 do t[i] = s end redis.pcall('count', unpack(t))",
            "local s = ('a'):rep(1e6) return pcall(string.gsub, s, '.', function() return s end)",
        ],
    );
    let litter = "local live, s = {}, ('a'):rep(4e6) for i = 1, 2e4 do live[i] = {} end \
                  for i = 1, 60 do local copy = i .. s end return 1";
    bench.replies(&[(litter, ":1")]);
}

#[test]
fn the_caller_sets_the_limits_and_the_errors_name_them() {
    let large = "return #('a'):rep(3e6)";
    let long = "local s = ('a'):rep(1e4) return {s, s, s, s, s, s, s, s, s, s, s}";
    let mut bench = Bench::new();
    bench.bytes_max = 2 << 20;
    assert!(bench.run(large).unwrap_err().to_string().contains("used more than 2 MiB of memory"));
    bench.bytes_max = 100_000;
    assert!(bench.run(long).unwrap_err().to_string().contains("returned more than 100000 bytes"));
    bench.bytes_max = usize::MAX;
    assert!(bench.run(large).is_ok() && bench.run(long).is_ok());
}

#[test]
fn depth_is_limited_within_a_small_stack() {
    let nested = "local function nest(n) if n == 0 then return cjson.decode(('['):rep(2000)) end \
                  string.gsub('a', 'a', function() nest(n - 1) end) end cjson.decode_max_depth(1e6) nest(180)";
    let sources = [
        "local function f() f() end pcall(f) return 1",
        "local function f() f() end xpcall(f, type) return 1",
        "local function f() f() end coroutine.resume(coroutine.create(f)) return 1",
        "local function f() coroutine.wrap(f)() end f()",
        "local function f() string.gsub('a', 'a', f) end f()",
        "local t = {} t[1] = t return t",
        "local t = {} t.map = {t} return t",
        "local t = {} t.a = t cjson.encode_max_depth(1e6) return pcall(cjson.encode, t)",
        "return pcall(cmsgpack.unpack, ('\\145'):rep(1e5))",
        "return pcall(string.find, ('a'):rep(1e4), ('a?'):rep(1e4))",
        nested,
    ];
    let thread = std::thread::Builder::new().stack_size(2 << 20);
    thread.spawn(move || Bench::new().stops(Stopped::Depth, &sources)).unwrap().join().unwrap();
}

#[test]
fn a_long_reply_and_the_host_stop_a_script() {
    let mut bench = Bench::new();
    bench.stops(
        Stopped::Reply { bytes_max: BYTES_MAX },
        &["local t, s = {}, ('a'):rep(1e6) for i = 1, 200 do t[i] = s end return t"],
    );
    bench.stops(Stopped::Host, &["pcall(redis.pcall, 'stop') redis.log(0, 'still running')"]);
    assert_eq!(bench.host.logged, []);
}

#[test]
fn a_collection_in_the_hook_keeps_the_whole_frame() {
    let numbers = (1..=200).map(|number| number.to_string()).collect::<Vec<_>>().join(", ");
    let body = format!(
        "local t = {{}} for i = 1, 20 do table.insert(t, tostring(i)) t[i] = redis.call('count', {numbers}) end \
         return t[20]"
    );
    let mut bench = Bench::new();
    bench.interpreter.strain = Strain { collects: true, interval: Some(1), failure: None };
    bench.replies(&[(&body, ":201"), (&format!("return coroutine.wrap(function() {body} end)()"), ":201")]);
}

#[test]
fn the_texts_that_lua_makes_outside_protected_calls_exist() {
    let mut state = sandbox::open();
    let grown = state.enter(None, |stack| {
        stack.collect_garbage();
        let before = stack.used_bytes();
        for text in ["C stack overflow", "cannot resume non-suspended coroutine", "error in error handling"] {
            stack.push_bytes(text.as_bytes());
        }
        Ok(stack.used_bytes() - before)
    });
    assert_eq!(grown, Ok(0));
}

#[test]
fn a_weak_table_keeps_its_entries_while_it_becomes_a_reply() {
    for kind in ["map", "set"] {
        let source = format!(
            "local weak, held = setmetatable({{}}, {{__mode = 'k'}}), {{}} \
             for i = 1, 2000 do held[i] = {{}} weak[held[i]] = {{}} end collectgarbage() return {{{kind} = weak}}"
        );
        // The length of the litter decides when the collector starts.
        for litter in (0..1_000_000).step_by(100_000) {
            let source = source.replace(" return", &format!(" local litter = ('a'):rep({litter}) return"));
            let reply = Bench::new().run(&source).unwrap();
            let (head, entries) = reply.split_once(' ').unwrap_or((&reply, ""));
            assert_eq!(head, format!("*{}", entries.matches("*0").count()), "{source}");
        }
    }
}

/// Keys with one hash are visited in an order that depends only on when they were added.
#[test]
fn every_byte_of_a_string_counts_for_its_hash() {
    let source = "local function order(length, place, first) \
                    local t, visited = {}, {} \
                    local before, after = ('x'):rep(place - 1), ('x'):rep(length - place) \
                    for i = 1, 30 do t[before .. string.char(first + i) .. after] = i end \
                    for _, i in pairs(t) do visited[#visited + 1] = i end \
                    return table.concat(visited, ' ') \
                  end \
                  for _, length in ipairs({32, 39, 100}) do for place = 1, length do \
                    if order(length, place, 0) == order(length, place, 101) then return {length, place} end \
                  end end \
                  return 0";
    Bench::new().replies(&[(source, ":0")]);
}

#[test]
fn short_strings_keep_their_order_in_a_table() {
    let source = "local t, visited = {}, {} for i = 1, 12 do t[i .. 'xxx'] = i end \
                  for _, i in pairs(t) do visited[#visited + 1] = i end return table.concat(visited, ',')";
    Bench::new().replies(&[(source, "$26 6,7,8,9,12,10,11,1,2,3,4,5")]);
}

#[test]
fn long_chains_of_conditions_compile() {
    let chain =
        |link: &str| (1..=20_000).map(|number| link.replace('#', &number.to_string())).collect::<String>();
    Bench::new().replies(&[
        (&format!("local a = 12345 return false{}", chain(" or a == # and #")), ":12345"),
        (&format!("local a = 12345 return (true{}) or 7", chain(" and a ~= #")), ":7"),
        (
            &format!("local a, b = 12345 if b then {} end return b", chain("elseif a == # then b = # ")),
            ":12345",
        ),
        (
            &format!("local a = 0 while true do {} end return a", chain("a = # if a > 99 then break end ")),
            ":100",
        ),
    ]);
}

#[test]
fn time_ends_a_loop_that_allocates_nothing() {
    let mut bench = Bench::new();
    bench.looks = 100;
    let digits = "local t, s = {}, ('0'):rep(4e4) for i = 1, 200 do t[i] = s end";
    bench.stops(
        Stopped::Time,
        &[
            &format!("{digits} return math.max(unpack(t))"),
            &format!("{digits} return math.min(unpack(t))"),
            &format!("{digits} return string.char(unpack(t))"),
            &format!("{digits} return ('%d'):rep(200):format(unpack(t))"),
            &format!("{digits} return bit.bor(unpack(t))"),
            &format!("{digits} return struct.pack(('b'):rep(200), unpack(t))"),
            "local t = {('a'):rep(7000):byte(1, -1)} \
             return ('a'):rep(3e4):gsub('.', setmetatable(t, {__index = table.maxn}))",
        ],
    );
    for _ in 0..5000 {
        bench.words.push(&[b'a'; 1000]);
    }
    assert_eq!(bench.run("return 1"), Err(Stopped::Time));
}

#[test]
fn a_run_that_is_out_of_time_leaves_the_compiled_scripts() {
    let long = format!("local t = {{{}}} while true do end", "{}, ".repeat(20_000));
    let mut bench = Bench::new();
    bench.replies(&[("return 1", ":1")]);
    bench.looks = 1;
    assert_eq!(bench.run(&long), Err(Stopped::Time));
    assert_eq!(bench.interpreter.cache.places.len(), 2);
}

#[test]
fn short_cuts_give_the_results_of_lua() {
    let view = "setmetatable({1, nil, 3}, {__index = setmetatable({a = 1, [2] = 2}, {__index = {b = 4}})})";
    Bench::new().values(&[
        (
            "1 .. '', 1e14 - 1 .. '', 1e14 .. '', 1.5 .. '', -7 .. '', 0 .. ''",
            "1|99999999999999|1e+14|1.5|-7|0",
        ),
        (
            "'007' + 0, '12 ' + 0, '1e2' + 0, '0x10' + 0, not tonumber(''), not tonumber('1x')",
            "7|12|100|16|true|true",
        ),
        ("'999999999999999' + 1 == 1e15, '9007199254740993' + 0 == 2^53", "true|true"),
        (
            &format!("(function(t) return t[1], t[2], t[1.5] or t[0] or t[4] or t[0/0] or 0 end)({view})"),
            "1|2|0",
        ),
        (&format!("(function(t) return t.a, t.b, t.c or 0 end)({view})"), "1|4|0"),
    ]);
}

#[test]
fn caches_confuse_no_strings_and_no_upvalues() {
    let strings = "for length = 1, 70 do for place = 1, length do for byte = 97, 99 do \
                     local text = ('x'):rep(place - 1) .. string.char(byte) .. ('x'):rep(length - place) \
                     if #text ~= length or text:byte(place) ~= byte then return text end \
                   end end end return 0";
    // The stack moves as it grows, and several coroutines have open upvalues at once.
    let upvalues = "local function nest(depth) \
                      local n = 0 local function add() n = n + 1 end \
                      if depth > 0 then nest(depth - 1) else coroutine.yield() end \
                      local function get() return n end \
                      add() assert(get() == 1) \
                    end \
                    for round = 1, 5 do \
                      local all = {} \
                      for i = 1, 4 do all[i] = coroutine.wrap(nest) all[i](100 * i) end \
                      all[4] = nil collectgarbage() \
                      for i = 1, 3 do all[i]() end \
                    end return 0";
    Bench::new().replies(&[(strings, ":0"), (upvalues, ":0")]);
}
