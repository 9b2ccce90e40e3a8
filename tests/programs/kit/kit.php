<?php
// What the PHP scenarios share.
define('PORT', (int) getenv('PORT'));
class Wrong extends Exception {}
$failed = false;

function eq($got, $expected) {
    if ($got !== $expected) throw new Wrong('got ' . json_encode($got) . ', expected ' . json_encode($expected));
}

function step($name, $step) {
    global $failed;
    try {
        $step();
        fwrite(STDOUT, "\nstep ok $name\n");
    } catch (Throwable $error) {
        $failed = true;
        $why = preg_replace('/\s+/', ' ', $error->getMessage());
        fwrite(STDOUT, "\nstep " . ($error instanceof Wrong ? 'WRONG' : 'error') . " $name: $why\n");
    }
}

function done() { exit((int) $GLOBALS['failed']); }

// The Redis connections of a new Laravel application (config/database.php): the cache is in database 1.
function laravel() {
    require_once 'Illuminate/autoload.php';
    $app = new Illuminate\Container\Container();
    $server = ['host' => '127.0.0.1', 'port' => PORT];
    $app->instance('redis', new Illuminate\Redis\RedisManager($app, 'phpredis', [
        'options' => ['prefix' => 'laravel_database_'],
        'default' => $server + ['database' => '0'], 'cache' => $server + ['database' => '1']]));
    return $app;
}
