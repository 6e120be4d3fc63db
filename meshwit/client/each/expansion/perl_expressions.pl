# Evaluates expressions for perl_expressions.py. Each request and reply is a line of hexadecimal strings, so no value
# is ever parsed as Perl. All state is in the package Meshwit, where it cannot collide with an expression's variables.

sub Meshwit::compile { eval "sub {\n#line 1 \"the expression\"\n$_[0]\n}" }

sub seq        { $Meshwit::number }
sub slot       { $Meshwit::slot }
sub total_jobs { $Meshwit::total }
sub skip       { $Meshwit::skips = 1 }
sub uq         { $Meshwit::is_code = 1 }
sub hash       { require B; B::hash($_[0]) }
sub pQ         { join '', map { /["\$\@\\]/ ? "\\$_" : $_ } split //, $_[0] }

sub Q {
    my ($text) = @_;
    return $text if $text =~ m{\A[A-Za-z0-9_./+-]+\z};
    return join('', map { /'/ ? qq("$_") : "'$_'" } $text =~ /'+|[^']+/g) || "''";
}

for my $format (qw(%Y-%m-%dT%H:%M:%S %Y-%m-%dT%H:%M %Y-%m-%d %H:%M:%S %H:%M)) {
    my %spelled = (Y => 'yyyy', m => 'mm', d => 'dd', H => 'hh', M => 'mm', S => 'ss');
    my @parts = $format =~ /%(.)/g;
    my $compact = join '', map { "%$_" } @parts;
    *{ join '_', @spelled{@parts} } = sub { require POSIX; POSIX::strftime($format, localtime) };
    *{ join '', @spelled{@parts} } = sub { require POSIX; POSIX::strftime($compact, localtime) };
}

open my $requests, '<&', \*STDIN or die $!;
open my $replies, '>&', \*STDOUT or die $!;
open STDIN, '<', $^O eq 'MSWin32' ? 'NUL' : '/dev/null';
open STDOUT, '>&', \*STDERR;
binmode $_ for $requests, $replies;
for ($replies, \*STDOUT) { select $_; $| = 1 }
$SIG{INT} = sub { };    # the caller still prints tags after Ctrl-C

my %compiled;
while (defined(my $line = do { local $/ = "\n"; <$requests> })) {
    chop $line;
    my ($code, @run) = map { pack 'H*', $_ } split /,/, $line, -1;
    local ($_, $Meshwit::number, $Meshwit::slot, $Meshwit::total, @arg) = @run;
    local ($job, $Meshwit::skips, $Meshwit::is_code) = bless {};
    unshift @arg, undef;
    $. = 0;    # keeps the number of the request out of messages
    my $expression = $compiled{$code} ||= Meshwit::compile($code);
    my $error = $expression && eval { $expression->() if @run; 1 } ? '' : "$@" || 'it failed';
    my @reply = ($error, "$_", $Meshwit::skips, $Meshwit::is_code);
    utf8::downgrade($_, 1) or utf8::encode($_) for @reply;
    printf $replies "%s\n", join ',', map { unpack 'H*', $_ } @reply;
}
