<?php
require __DIR__ . '/../kit/kit.php';
require 'Symfony/Component/Cache/autoload.php';
use Symfony\Component\Cache\Adapter\RedisAdapter;
$cache = new RedisAdapter(RedisAdapter::createConnection('redis://127.0.0.1:' . PORT), 'app');
step('get', function () use ($cache) {
    $first = $cache->get('a', function ($item) { $item->expiresAfter(60); return 1; });
    eq([$first, $cache->get('a', fn () => 2)], [1, 1]);
    eq([$cache->delete('a'), $cache->hasItem('a')], [true, false]);
});
step('many_and_clear', function () use ($cache) {
    foreach ($cache->getItems(['x', 'y']) as $key => $item) $cache->saveDeferred($item->set($key));
    eq([$cache->commit(), $cache->getItem('y')->get(), $cache->clear(), $cache->hasItem('x')],
        [true, 'y', true, false]);
});
done();
