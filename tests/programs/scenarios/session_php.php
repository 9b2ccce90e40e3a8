<?php
require __DIR__ . '/../kit/kit.php';
// Three processes add to one session, with the handler of phpredis. Locking is switched on as its README says.
if (($argv[1] ?? '') === 'requests') {
    foreach (['session.save_handler' => 'redis', 'session.save_path' => 'tcp://127.0.0.1:' . PORT,
        'session.use_cookies' => 0, 'session.cache_limiter' => '', 'redis.session.locking_enabled' => 1,
        'redis.session.lock_retries' => 200, 'redis.session.lock_wait_time' => 2000,
        'display_errors' => 'stderr'] as $name => $value) ini_set($name, $value);
    for ($i = 0; $i < $argv[2]; $i++) {
        session_id('abc');
        session_start();
        $n = $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
        session_write_close();
    }
    exit("$n");
}
function requests($count) { return popen(PHP_BINARY . ' ' . escapeshellarg(__FILE__) . " requests $count", 'r'); }
step('locked_session', function () {
    array_map('stream_get_contents', [requests(5), requests(5), requests(5)]);
    eq(stream_get_contents(requests(1)), '16');
});
done();
