<?php // Laravel's queue for jobs.py, which says what the arguments mean.
[, $role, $port, $path] = $argv;
foreach (['Container', 'Support', 'Redis', 'Queue'] as $part) {
    require_once "Illuminate/$part/autoload.php";
}

function connect(int $port): Illuminate\Queue\RedisQueue
{
    $container = new Illuminate\Container\Container();
    $servers = ['default' => ['host' => '127.0.0.1', 'port' => $port, 'database' => 4]];
    $queue = new Illuminate\Queue\RedisQueue(new Illuminate\Redis\RedisManager($container, 'phpredis', $servers));
    $queue->setContainer($container);
    return $queue;
}

$queue = connect($port);
while ($role === 'work') {
    if ($job = $queue->pop()) {
        file_put_contents($path, $job->getJobId(), FILE_APPEND);
        $job->delete();
    } else {
        usleep(50000);
    }
}
while (($number = fgets(STDIN)) !== false) {
    try {
        $queue->pushRaw(json_encode(['id' => $number, 'attempts' => 0]));
        echo "pushed\n";
    } catch (Throwable $error) {
        echo strtok($error->getMessage(), "\n"), "\n";
        $queue = connect($port);
    }
}
