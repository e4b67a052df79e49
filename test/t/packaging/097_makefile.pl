# The Makefile builds the parts whose libraries it finds, reports them, and fails if there is no
# coordinator or a required part is missing.
#
# The compiler is a wrapper. It passes the Makefile's probes to the real compiler, unless they link a
# library that the test hides. For all other calls it only writes its arguments into the output file,
# which saves time.
#
# Either coordinator will do.

use strict;
use warnings;

use File::Basename qw(basename);
use File::Find qw(find);
use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;
use ZkProcess qw(write_file);

my $bin = PostgreSQL::Test::Utils::tempdir_short();
my $source = PostgreSQL::Test::Utils::tempdir_short();
my $pg_config = $ENV{PGCONFIG} || 'pg_config';

# make would find what was built in the tree under test, so it gets a clean copy.
system_or_bail('cp', '-R', qw(Makefile zklock.control sql src), $source);
system_or_bail('make', '-s', '-C', $source, "PG_CONFIG=$pg_config", 'clean');

write_file("$bin/compiler", <<'END');
#!/bin/sh
for library in $HIDDEN; do
	case " $* " in *" $library "*) exit 1 ;; esac
done
case " $* " in *" -x c - "* | *" --version "*) exec cc "$@" ;; esac
arguments=$*
while [ "$1" != -o ]; do shift; done
echo "$arguments" >"$2"
END
chmod 0755, "$bin/compiler";

my %library = (etcd => '-lnghttp2', zookeeper => '-lzookeeper_mt', run => '-lpq', openssl => '-lssl', kerberos => '-lkrb5');

# make($dir, \@hidden, @arguments): run make in $dir. Returns whether it succeeded, and its output.
sub make
{
	my ($dir, $hidden, @arguments) = @_;
	local %ENV = (%ENV, HIDDEN => "@library{@$hidden}");
	delete @ENV{qw(MAKEFLAGS MAKELEVEL COPT WITH_ETCD WITH_ZOOKEEPER WITH_RUN WITH_OPENSSL WITH_KERBEROS)};
	my @command = ('make', '-s', '-C', $dir, '-f', "$source/Makefile", "PG_CONFIG=$pg_config", "CC=$bin/compiler", 'with_llvm=no');
	my $ok = IPC::Run::run([ @command, @arguments ], '<', \undef, '>&', \my $output);
	return ($ok, $output);
}

# The libraries and programs below a directory
sub products
{
	my ($dir) = @_;
	my @files;
	find({ no_chdir => 1, wanted => sub { push @files, basename($_) if /\.so$|zklock-run$/ } }, $dir);
	return join ' ', sort @files;
}

my @builds = (
	[ 'all libraries', [], [], 'zklock-run zklock.so zklock_etcd.so zklock_zookeeper.so', qr/with etcd\n.*with ZooKeeper\n.*with TLS.*\n.*with Kerberos.*\n.*with zklock-run\n\z/ ],
	[ 'etcd only', ['zookeeper'], [], 'zklock-run zklock.so zklock_etcd.so', qr/without ZooKeeper, which needs libzookeeper-mt-dev/ ],
	[ 'ZooKeeper only', ['etcd'], [], 'zklock-run zklock.so zklock_zookeeper.so', qr/without etcd, which needs libnghttp2-dev/ ],
	[ 'plain ZooKeeper', [qw(openssl kerberos)], [], 'zklock-run zklock.so zklock_zookeeper.so',
		qr/without TLS .* which needs libssl-dev \(1\.1\.1 or later\)\n.*without Kerberos .* which needs libkrb5-dev/ ],
	[ 'no libpq', ['run'], [], 'zklock.so zklock_etcd.so zklock_zookeeper.so', qr/without zklock-run, which needs libpq-dev/ ],
	[ 'no coordinator on request', [], [qw(WITH_ETCD=no WITH_ZOOKEEPER=no)], 'zklock-run zklock.so', qr/\Azklock: building with zklock-run\n\z/ ]);
foreach my $build (@builds)
{
	my ($what, $hidden, $arguments, $products, $report) = @$build;
	my ($dir, $root) = map { PostgreSQL::Test::Utils::tempdir_short() } 1, 2;
	my ($ok, $output) = make($dir, $hidden, '-j4', @$arguments);
	ok($ok, "$what: make succeeds");
	like($output, $report, "$what: the report");

	# Under sudo, the compiler may no longer find the libraries.
	($ok, $output) = make($dir, [ keys %library ], 'install', "DESTDIR=$root", @$arguments);
	ok($ok, "$what: make install succeeds in another environment") or diag $output;
	is(products($root), $products, "$what: it installs what was built");
	make($dir, [ keys %library ], 'uninstall', "DESTDIR=$root");
	is(products($root), '', "$what: make uninstall removes it");
	($ok, $output) = make($dir, [ keys %library ], 'clean');
	is(products($dir), '', "$what: make clean needs no library") or diag $output;
}

# One folder is built again while the optional parts of ZooKeeper's library change.
my $again = PostgreSQL::Test::Utils::tempdir_short();
foreach my $step ([ 'no_kerberos no_openssl', [qw(openssl kerberos)] ], [ 'no_kerberos', ['kerberos'] ], [ '', [] ],
	[ 'no_kerberos', [], 'WITH_KERBEROS=no' ], [ '', [] ], [ 'no_openssl', [], 'WITH_OPENSSL=no' ], [ '', [] ])
{
	my ($stubs, $hidden, @switches) = @$step;
	make($again, $hidden, '-j4', @switches);
	is(join(' ', sort(slurp_file("$again/zklock_zookeeper.so") =~ m{/(no_\w+)\.o}g)), $stubs,
		"the library is linked again, with the stubs ($stubs)");
}
unlike((make($again, [], '-n'))[1], qr/ -o /, 'without a change, make builds nothing');

mkdir "$source/expected";
write_file("$source/expected/$_.out", '') foreach qw(one one_1 two);
like((make($again, [], '-n', 'installcheck'))[1], qr/pg_regress .* one two$/m, 'a build folder finds the tests');

my $parent = PostgreSQL::Test::Utils::tempdir_short();
my $checkout = "$parent/notes 2026";
mkdir $checkout;
write_file("$parent/notes", 'text');
system_or_bail('cp', 'Makefile', 'META.json', $checkout);
my $archives = sub { return scalar(() = glob qq{"$checkout/*.zip"}) };
ok(!run_log([ qw(make dist -C), $checkout ]) && $archives->() == 0, 'make dist leaves no archive without a checkout');
system_or_bail(qw(git -c user.name=test -c user.email=test@zklock.invalid -C), $checkout, split ' ')
  foreach 'init', 'add .', 'commit -m test';
ok(run_log([ qw(make dist -C), $checkout ]) && $archives->() == 1, 'make dist works in a path with a space');
is(slurp_file("$parent/notes"), 'text', 'and changes no other file');

# The link that puts zklock-run on the PATH
my ($build, $root, $links) = map { PostgreSQL::Test::Utils::tempdir_short() } 1 .. 3;
my @places = ("DESTDIR=$root", "LINKDIR=$links");
make($build, [], '-j4', 'install', @places);
ok(-l "$links/zklock-run" && -f "$links/zklock-run", 'make install links zklock-run');
chomp(my $share = `$pg_config --sharedir`);
my $target_file = "$root$share/extension/zklock-target.sql";
is(slurp_file($target_file), slurp_file('sql/zklock-target.sql'), 'and installs zklock-target.sql');
make($build, [], 'uninstall', @places);
ok(!-l "$links/zklock-run", 'make uninstall removes the link');
ok(!-e $target_file, 'and that file');
write_file("$links/zklock-run", 'another');
make($build, [], $_, @places) foreach qw(install uninstall);
is(slurp_file("$links/zklock-run"), 'another', 'both leave another file of that name alone');
like((make($build, [], '-n', 'install', 'bindir=/usr/lib/postgresql/15/bin'))[1], qr{ln -sf .* '/usr/local/bin/zklock-run'}, 'the default on Debian');

my @failures = (
	[ [qw(etcd zookeeper)], [], qr/no coordinator: install libnghttp2-dev .* for etcd, or libzookeeper-mt-dev \(3\.7 or later\) for ZooKeeper/ ],
	[ ['etcd'], ['WITH_ZOOKEEPER=no'], qr/no coordinator/ ],
	[ ['etcd'], ['WITH_ETCD=yes'], qr/WITH_ETCD=yes, but .* install libnghttp2-dev .* Not found: libnghttp2\.so\. / ],
	[ ['zookeeper'], ['WITH_ZOOKEEPER=yes'], qr/WITH_ZOOKEEPER=yes, but .* install libzookeeper-mt-dev/ ],
	[ ['kerberos'], ['WITH_KERBEROS=yes'], qr/WITH_KERBEROS=yes, but .* install libkrb5-dev/ ],
	[ ['run'], ['WITH_RUN=yes'], qr/WITH_RUN=yes, but .* install libpq-dev/ ],
	[ [], ['WITH_ETCD=1'], qr/WITH_ETCD must be yes or no/ ],
	[ [], ['CC=false'], qr/false cannot build a C23 program/ ]);
foreach my $failure (@failures)
{
	my ($hidden, $arguments, $error) = @$failure;
	my $dir = PostgreSQL::Test::Utils::tempdir_short();
	my ($ok, $output) = make($dir, $hidden, '-j4', @$arguments);
	my $what = join ' ', 'make', @$arguments, map { "without $_" } @$hidden;
	ok(!$ok, "$what: fails");
	like($output, $error, "$what: the reason");
	is(products($dir), '', "$what: nothing is built");
}

# A client before 3.7 has the header and the library, but lacks a function.
my @old_client = ("CC=$bin/compiler -Dzoo_set_servers_resolution_delay=absent", '-j4');
my $old = PostgreSQL::Test::Utils::tempdir_short();
like((make($old, [], @old_client, 'WITH_ZOOKEEPER=yes'))[1], qr/libzookeeper-mt-dev \(3\.7 or later\).* The installed version is too old/,
	'an old ZooKeeper client that is required: the reason');
like((make($old, [], @old_client))[1], qr/without ZooKeeper, which needs libzookeeper-mt-dev \(3\.7 or later\)/, 'an old client: the report');
is(products($old), 'zklock-run zklock.so zklock_etcd.so', 'an old client: the other parts are built');

# PostgreSQL's own compiler and clang can be too old for C23, as on Debian 12.
{
	my $aged = PostgreSQL::Test::Utils::tempdir_short();
	my ($compiler) = split ' ', (run_command([ $pg_config, '--cc' ]))[0];
	write_file("$aged/$_", qq{#!/bin/sh\ncase " \$* " in *" -std=gnu23 "*) exit 1 ;; esac\n}) foreach 'clang', basename($compiler);
	write_file("$aged/gcc-16", qq{#!/bin/sh\nPATH='$ENV{PATH}' exec cc "\$@"\n});
	chmod 0755, glob "$aged/*";
	my ($commands) = run_command([ 'env', '-u', 'MAKEFLAGS', "PATH=$aged:$ENV{PATH}", qw(make -n -C), $source,
		"PG_CONFIG=$pg_config", "CLANG=$aged/clang" ]);
	my @users = $commands =~ m{^(\S+) .* src/zklock\.c$}mg;
	is("@users", 'gcc-16', 'a compiler without C23 is replaced, and such a clang makes no bitcode');
}

{
	my $root = PostgreSQL::Test::Utils::tempdir_short();
	system_or_bail('mkdir', '-p', map { "$root/lib/bitcode/$_" } qw(other zklock));
	write_file("$root/lib/bitcode/zklock.index.bc", '');
	make($build, [], 'install', "DESTDIR=$root", 'pkglibdir=/lib');
	is(join(' ', map { basename($_) } glob "$root/lib/bitcode/*"), 'other', 'make install removes the bitcode of an earlier build');
}

write_file("$bin/uname", "#!/bin/sh\necho Darwin\n");
chmod 0755, "$bin/uname";
local $ENV{PATH} = "$bin:$ENV{PATH}";
my ($ok, $output) = make($bin, []);
ok(!$ok, 'another system: make fails');
like($output, qr/zklock is for Linux only, and this system is Darwin/, 'another system: the reason');
done_testing();
