# daemon.pl NAME [fork|job|socket]: the program of every shape. It records what it does, and obeys these files in /srv/NAME:
#
#   port        It answers probes there.
#   delay       It needs that many seconds to start, or until the file is gone.
#   no-backend  It answers 503, or fails its job, while the file exists.
#   now         An order for the current run: `exit STATUS`, `stopping`, or `wedge` to close its port until it is restarted.
#   next-run    The same, for the next run.
#   on-reload   The same, for a SIGHUP. Without an order, that signal kills it.
use strict;
use Socket;

my ($name, $mode) = (@ARGV, 'simple');
chdir "/srv/$name" or die $!;

sub words_of {
    open my $file, '<', shift or return;
    return split ' ', <$file>;
}

sub uptime {
    return (words_of '/proc/uptime')[0];
}

my $recorded = '';
sub record {
    my $event = shift;
    return if $event eq $recorded;
    $recorded = $event;
    open my $log, '>>', '/srv/events' or die $!;
    print $log uptime() . " $name $event\n";
}

sub notify {
    my $path = $ENV{NOTIFY_SOCKET} or return;
    socket my $socket, AF_UNIX, SOCK_DGRAM, 0 or die $!;
    send $socket, shift, 0, pack_sockaddr_un($path) or die $!;
}

my $is_wedged = 0;
sub obey {
    my $file = shift;
    my ($order, $status) = words_of $file or return;
    unlink $file;

    if ($order eq 'wedge') {
        $is_wedged = 1;
    } elsif ($order eq 'stopping') {
        record 'fails after STOPPING=1';
        notify 'STOPPING=1';
        sleep 1;
        exit 1;
    } else {
        record "fails with exit status $status";
        exit $status;
    }
}

# Waits up to half a second for a request, and returns whether one came.
sub answer {
    my ($listener, $status) = @_;
    vec(my $ready, fileno $listener, 1) = 1;
    return if select($ready, undef, undef, 0.5) < 1;

    accept my $client, $listener or return;
    while (<$client>) { last if /^\r?$/ }
    print $client "HTTP/1.0 $status\r\n\r\n";
    return 1;
}

$SIG{PIPE} = 'IGNORE';
# systemd must still see a death by SIGTERM.
$SIG{TERM} = sub {
    record 'exits';
    $SIG{TERM} = 'DEFAULT';
    kill 'TERM', $$;
};
$SIG{HUP} = sub {
    obey 'on-reload';
    record 'fails by SIGHUP';
    $SIG{HUP} = 'DEFAULT';
    kill 'HUP', $$;
};

record 'starts';
obey 'next-run';

my $started = uptime;
sleep 1 while uptime() < $started + ((words_of 'delay')[0] // 0);

if ($mode eq 'job' and -e 'no-backend') {
    record 'fails its job';
    # A scenario could say this only after a repair had already begun.
    record "must-not-start it is a timer's job that failed";
    exit 1;
} elsif ($mode eq 'job') {
    record 'works';
    exit 0;
}

if ($mode eq 'socket') {
    open my $inherited, '+<&=', 3 or die $!;
    record 'works';
    1 while answer $inherited, '200 OK';
    obey 'now';
    exit 0;
}

socket my $listener, AF_INET, SOCK_STREAM, 0 or die $!;
setsockopt $listener, SOL_SOCKET, SO_REUSEADDR, 1;
bind $listener, pack_sockaddr_in((words_of 'port')[0] // 0, INADDR_LOOPBACK) or die $!;
listen $listener, 128;

if ($mode eq 'fork' and my $child = fork) {
    open my $file, '>', 'pid' or die $!;
    print $file "$child\n";
    exit 0;
}

notify 'READY=1';
while (1) {
    obey 'now';
    if ($is_wedged) {
        close $listener;
        record 'fails with a closed port';
        sleep 1;
        next;
    }

    my $error = -e 'no-backend' ? '503 Service Unavailable' : '';
    record $error ? "fails with $error" : 'works';
    answer $listener, $error || '200 OK';
}
