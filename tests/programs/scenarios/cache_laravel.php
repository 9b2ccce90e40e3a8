<?php
require __DIR__ . '/../kit/kit.php';
$app = laravel();
$store = new Illuminate\Cache\RedisStore($app['redis'], 'laravel_cache', 'cache');
$store->setLockConnection('default');
$cache = new Illuminate\Cache\Repository($store);
step('remember', function () use ($cache) {
    eq([$cache->remember('a', 60, fn () => 'v'), $cache->remember('a', 60, fn () => 'w'), $cache->increment('n')],
        ['v', 'v', 1]);
});
step('own_database', fn () => eq(laravel()['redis']->connection()->dbsize(), 0));
step('add', fn () => eq([$cache->add('b', 'v', 60), $cache->add('b', 'w', 60)], [true, false]));
step('lock', function () use ($cache) {
    $lock = $cache->lock('foo', 10);
    eq([$lock->get(), $cache->lock('foo', 10)->get(), $lock->release(), $cache->lock('foo', 10)->get()],
        [true, false, true, true]);
});
step('flush_spares_database_0', function () use ($cache) {
    $default = laravel()['redis']->connection();
    $default->set('precious', 'kept');
    $cache->flush();
    eq($default->get('precious'), 'kept');
});
step('many', function () use ($cache) {
    $cache->putMany(['x' => 'p', 'y' => 'q'], 60);
    eq($cache->many(['x', 'y']), ['x' => 'p', 'y' => 'q']);
});
done();
