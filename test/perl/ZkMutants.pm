# ZkMutants - read the patches of test/mutants. test/README describes them.
#
# Copyright (c) 2026, zklock developers

package ZkMutants;

use strict;
use warnings;

use Exporter 'import';
use ZkProcess qw(read_file);

our @EXPORT_OK = qw(read_mutant read_mutants patch_command);

# Return the head of a patch as a hash, with its "file" and "name". The keys of the head are in lower case.
sub read_mutant
{
	my ($file) = @_;
	my ($head) = read_file($file) =~ /\A(.*?)^--- /ms or die "$file: there is no patch\n";
	my %mutant = (file => $file, name => $file =~ s{^test/mutants/|\.patch$}{}gr);
	foreach my $line (split /\n/, $head)
	{
		my ($key, $value) = $line =~ /^(Breaks|Test|Coordinator|Check|Full tier): (.+)/ or die "$file: unknown line \"$line\"\n";
		$mutant{ lc $key } = $value;
	}
	$mutant{ lc $_ } // die "$file: there is no line \"$_:\"\n" foreach qw(Breaks Test);
	return \%mutant;
}

# Return the runs of TAP files in a tier, as COORDINATOR:FILE.
sub runs_of
{
	my ($tier) = @_;
	open my $pipe, '-|', 'test/harness/schedule.pl', $tier, 'zookeeper etcd' or die "schedule.pl: $!\n";
	chomp(my @runs = <$pipe>);
	close $pipe or die "schedule.pl has failed\n";
	return @runs;
}

# Return all mutants. Each gets a "coordinator", and a "tier": gate, full, or none if no tier has its test.
# Unless the patch names a coordinator, it is etcd where the tier permits that, because etcd starts faster.
sub read_mutants
{
	my %tier_of = ((map { ($_ => 'full') } runs_of('full')), (map { ($_ => 'gate') } runs_of('gate')));
	my @mutants = map { read_mutant($_) } sort glob 'test/mutants/*/*.patch';
	foreach my $mutant (@mutants)
	{
		my $test = $mutant->{test};
		my @coordinators = $mutant->{coordinator} // qw(etcd zookeeper);
		@$mutant{qw(tier coordinator)} = (-f $test && $test =~ m{^(?:sql|test/unit)/} ? 'gate' : 'none', $coordinators[0]);
		foreach my $tier (qw(full gate))
		{
			my ($coordinator) = grep { ($tier_of{"$_:$test"} // '') eq $tier } @coordinators or next;
			@$mutant{qw(tier coordinator)} = ($tier, $coordinator);
		}
	}
	return @mutants;
}

# Return the command that applies a mutant in the current directory, with further options of patch.
sub patch_command
{
	my ($mutant, @options) = @_;
	return (qw(patch --strip=1 --fuzz=0 --force --silent --no-backup-if-mismatch --reject-file=-), "--input=$mutant->{file}", @options);
}

1;
