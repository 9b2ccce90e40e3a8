//! The habits of redis-server: its configuration files, its flags and its directory.

use std::path::{Path, PathBuf};

use support::harness::{Client, Process, Reply};
use support::programs::{annulus_command, outcome};

use crate::cli::{annulus, text};

const FILE: &str = "# The cache of the shop\nbind 127.0.0.1 -::1\nport 6380\nmaxmemory 1gb\n\
    maxmemory-policy allkeys-lru\nappendonly yes\nappendfsync always\ndaemonize yes\naclfile /elsewhere/users.acl\n";

fn directory(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir_all(&directory).expect("there is space");
    std::fs::write(directory.join("users.acl"), "user app on >sesame ~app:* +@read\n")
        .expect("there is space");
    directory
}

/// The exit code, the output and the errors for a `redis.conf`.
fn convert(directory: &Path, bytes: &[u8], options: &[&str]) -> (Option<i32>, String, String) {
    std::fs::write(directory.join("redis.conf"), bytes).expect("there is space");
    let mut command = annulus_command("config from-redis redis.conf");
    let output = command.args(options).current_dir(directory).output().expect("it runs");
    (output.status.code(), text(&output), String::from_utf8_lossy(&output.stderr).into())
}

#[test]
fn a_file_of_redis_gives_a_configuration_and_users_however_it_was_saved() {
    let directory = directory("from-redis");
    let (code, converted, _) = convert(&directory, FILE.as_bytes(), &[]);
    assert!(code == Some(0) && !converted.contains("sesame"), "{converted}");
    for line in ["listen = \"127.0.0.1:6380\"", "durability = \"always\"", "redis.conf:8: daemonize: has no"]
    {
        assert!(converted.contains(line), "no {line} in {converted}");
    }
    let utf16: Vec<u8> = format!("\u{FEFF}{FILE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [FILE.replace('\n', "\r\n"), FILE.replace('\n', " \r"), format!("\u{FEFF}{FILE}")];
    for bytes in texts.into_iter().map(String::into_bytes).chain([utf16]) {
        assert_eq!(convert(&directory, &bytes, &[]).1, converted);
    }
    let path = directory.join("annulus.toml");
    std::fs::write(&path, converted).expect("there is space");
    assert!(annulus(&["config", "check", "--running", path.to_str().expect("text")]).status.success());

    let node = Process::start(&[]);
    let mut client = Client::connect(node.address);
    for line in convert(&directory, FILE.as_bytes(), &["--users"]).1.lines() {
        assert_eq!(client.call(&line.split(' ').collect::<Vec<_>>()), Reply::ok());
    }
    assert_eq!(client.call(&["AUTH", "app", "sesame"]), Reply::ok());
    assert!(client.call(&["GET", "other"]).error().starts_with("NOPERM"));
}

#[test]
fn a_line_that_is_wrong_or_not_carried_over_is_named() {
    let directory = directory("from-redis-wrong");
    for (line, wanted) in [
        ("rename-command FLUSHALL \"\"", 5),
        ("databases 64", 5),
        ("requirepass \"open sesame", 2),
        ("maxmemory lots", 2),
        ("maxclients 10 # few", 2),
        ("include redis.conf", 2),
    ] {
        let (code, _, said) = convert(&directory, format!("{FILE}{line}\n").as_bytes(), &[]);
        assert!(code == Some(wanted) && said.contains("redis.conf:10") && !said.contains("sesame"), "{said}");
    }
}

#[test]
fn a_node_listens_no_further_than_redis_served() {
    let directory = directory("from-redis-addresses");
    for (lines, wanted, listen, guard) in [
        ("", 0, "127.0.0.1:6379", ""),
        ("protected-mode no", 0, "0.0.0.0:6379", "insecure"),
        ("protected-mode no\nuser default off\nuser a on >p +acl", 0, "0.0.0.0:6379", "password-file"),
        ("user default off nopass\nuser a on >p +acl", 0, "127.0.0.1:6379", "password-file"),
        ("requirepass p\naclfile users.acl", 5, "127.0.0.1:6379", "password-file"),
        ("bind 10.0.0.1", 5, "127.0.0.1:7400", "password-file"),
        ("bind \"\"", 5, "127.0.0.1:7400", "password-file"),
        ("bind 10.0.0.1 127.0.0.1", 0, "127.0.0.1:6379", ""),
        ("bind 127.0.0.1 10.0.0.1\nrequirepass p", 5, "10.0.0.1:6379", "password-file"),
        ("bind ::\nprotected-mode no", 5, "[::1]:6379", ""),
        ("bind \"* ::*\"\nrequirepass p", 0, "[::]:6379", "password-file"),
        ("unixsocket /s\nunixsocket \"\"", 0, "127.0.0.1:6379", ""),
        ("unixsocket /s\nunixsocketperm 770", 0, "127.0.0.1:6379", "unix-listen unix-permissions"),
        ("unixsocket /s\nunixsocketperm 770\nunixsocketgroup web", 5, "127.0.0.1:6379", "unix-listen"),
    ] {
        let (code, converted, _) = convert(&directory, lines.as_bytes(), &[]);
        assert!(code == Some(wanted) && converted.contains(&format!("listen = \"{listen}\"")), "{converted}");
        for option in ["insecure", "password-file", "unix-listen", "unix-permissions"] {
            assert_eq!(converted.contains(&format!("\n{option} =")), guard.contains(option), "{converted}");
        }
    }
}

#[test]
fn no_output_has_a_password_wherever_it_stands() {
    let directory = directory("from-redis-passwords");
    for (lines, wanted) in [
        ("user a on sesame", 2),
        ("user a on >open sesame", 2),
        ("user a on #sesame", 2),
        ("user a on (>sesame +get)", 2),
        ("user a on (>sesame", 2),
        ("user >sesame on", 2),
        ("user a on >sesame\nuser a off", 2),
        ("user a on >sesame\naclfile users.acl", 2),
        ("requirepass open sesame", 2),
        ("requirepass open\nsesame", 2),
        ("requirepass open\nsesame now", 5),
        ("requirepass \"open\\nsesame\"", 5),
        ("user default on >open >sesame ~* +@all", 5),
        ("masterauth sesame\ntls-key-file-pass sesame", 0),
    ] {
        for options in [&[][..], &["--json"]] {
            let (code, converted, said) = convert(&directory, lines.as_bytes(), options);
            assert!(code == Some(wanted) && !(converted + &said).contains("sesame"), "{lines}: {said}");
        }
    }
}

#[test]
fn files_are_found_as_redis_finds_them_and_no_command_of_annulus_gets_around_a_ban() {
    let directory = directory("from-redis-files");
    std::fs::create_dir_all(directory.join("data/more")).expect("there is space");
    for (name, text) in [
        ("data/users.acl", "user inner on nopass ~* +@read -dump"),
        ("data/more/a.conf", "port 1"),
        ("data/more/b.conf", "port 2"),
        ("data/more/.hidden.conf", "protected-mode no"),
    ] {
        std::fs::write(directory.join(name), text).expect("there is space");
    }
    let (_, converted, _) = convert(&directory, b"aclfile users.acl\ndir data\ninclude m*/*.conf", &[]);
    for part in ["\"127.0.0.1:2\"", "SETUSER inner", "-dump -dumpblocks"] {
        assert!(converted.contains(part), "no {part} in {converted}");
    }
    assert_eq!(convert(&directory, b"include data/*.conf", &[]).0, Some(0));
    assert_eq!(convert(&directory, b"include /elsewhere/*.cnf", &[]).0, Some(2));
}

#[test]
fn the_flags_and_the_files_of_redis_are_answered_with_what_to_do() {
    let directory = directory("habits-of-redis");
    ["redis.conf", "dump.rdb"].iter().for_each(|it| std::fs::write(directory.join(it), FILE).expect("space"));
    for (arguments, advice) in [
        ("--maxmemory 1gb", "--memory-max"),
        ("--appendonly yes", "--durability"),
        ("redis.conf", "config from-redis redis.conf"),
        ("--data-dir .", "annulus import ./dump.rdb"),
    ] {
        let mut command = annulus_command(&format!("config check --running {arguments}"));
        let (_, said) = outcome(command.current_dir(&directory));
        assert!(said.contains(advice), "{arguments}: {said}");
    }
}

#[test]
fn the_cores_of_the_server_become_those_of_the_workers() {
    let directory = directory("from-redis-cores");
    for name in ["server-cpulist", "server_cpulist"] {
        // The file may be meant for a larger machine than this one.
        let (code, converted, _) = convert(&directory, format!("{name} 0-999:2\n").as_bytes(), &[]);
        assert!(code == Some(0) && converted.contains("\ncores = \"0-999:2\"\n"), "{converted}");
    }
    let (code, converted, _) = convert(&directory, b"server-cpulist 1\nserver-cpulist \"\"\n", &[]);
    assert!(code == Some(0) && !converted.contains("cores ="), "{converted}");
    let (code, _, said) = convert(&directory, b"server-cpulist 3-1\n", &[]);
    assert!(code == Some(2) && said.contains("redis.conf:1") && said.contains("such as 2-7"), "{said}");
}
