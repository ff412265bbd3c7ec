# service.pl NAME [PORT]: a service that needs two files, disk space and a dependency, and records whether it works.
use strict;
use Socket;

my ($name, $port) = @ARGV;
chdir "/srv/$name" or die $!;
$SIG{PIPE} = 'IGNORE';

sub first_word {
    open my $file, '<', shift or die $!;
    return (split ' ', <$file>)[0];
}

my $recorded = '';
sub record {
    my $event = shift;
    return if $event eq $recorded;
    $recorded = $event;
    open my $log, '>>', '/srv/events' or die $!;
    print $log first_word('/proc/uptime') . " $name $event\n";
}

sub fail {
    my $error = shift;
    record "fails $error";
    print STDERR "fatal: $error\n";
    exit 1;
}

sub work {
    -s $_ or fail "$_ is empty" for qw(token certificate);
    fail 'database: Connection refused' if -e 'no-dependency';

    open my $file, '>', 'data/job' or fail $!;
    syswrite $file, 'job' or fail $!;
    unlink 'data/job';
}

socket my $listener, AF_INET, SOCK_STREAM, 0 or die $!;
setsockopt $listener, SOL_SOCKET, SO_REUSEADDR, 1;
bind $listener, pack_sockaddr_in($port // 0, INADDR_LOOPBACK) or die $!;
listen $listener, 128;

# Waits up to half a second for a probe.
sub answer {
    my $status = shift;
    vec(my $ready, fileno $listener, 1) = 1;
    return if select($ready, undef, undef, 0.5) < 1;

    accept my $client, $listener or return;
    while (<$client>) { last if /^\r?$/ }
    print $client "HTTP/1.0 $status\r\n\r\n";
}

my $version = first_word 'version';
my $started = first_word '/proc/uptime';
while (1) {
    work;
    if (unlink 'data/deadlock') {
        record 'hangs';
        sleep while 1;
    } elsif (-e 'crash-loop') {
        # Each run looks healthy for 3 s, but finishes no job.
        record 'fails panic in job';
        fail 'panic in job' if first_word('/proc/uptime') > $started + 3;
        answer '200 OK';
    } elsif (-e 'no-backend') {
        record 'fails with 503';
        answer '503 Service Unavailable';
    } else {
        record "works $version";
        answer '200 OK';
    }
}
