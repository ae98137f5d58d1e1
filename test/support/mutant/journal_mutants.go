package main

var everyJournalWrite = []string{"TestJournalSurvivesPowerLossAtEveryWrite"}

// journalMutants are bugs with which a power loss takes acknowledged records, or returns removed ones.
var journalMutants = []mutant{
	{
		name:    "commit-unsynced",
		bug:     "a commit of the journal counts before it is synced",
		oldText: "err = j.commit.file.Sync()\n\t}\n\tif err != nil {\n\t\treturn 0, fmt",
		newText: "}\n\tif err != nil {\n\t\treturn 0, fmt",
		tests:   everyJournalWrite,
	},
	{
		name:    "ring-overwritten",
		bug:     "a commit overwrites entries that no checkpoint has freed",
		oldText: "max(min(limit, j.mu.freed+j.mu.size-at), 0)",
		newText: "limit",
		tests:   []string{"TestFullRingOverwritesNothing"},
	},
	{
		name:    "checkpoint-trusts-flush",
		bug:     "a checkpoint frees the entries of a log whose flush has failed",
		oldText: "!isForgotten && h.log.RecoveryPoint() < h.end",
		newText: "!isForgotten && false",
		tests:   []string{"TestCheckpointFreesOnlyWhatIsFlushed"},
	},
	{
		name:    "forgotten-entries-replayed",
		bug:     "a replay restores records that were truncated",
		oldText: "c.sequence >= r.state.forgotten[e.ID]",
		newText: "true",
		tests:   everyJournalWrite,
	},
	{
		name:    "earlier-run-replayed",
		bug:     "a replay takes the commits of an earlier run for those of the last",
		oldText: "h.key == s.key && ",
		newText: "",
		tests:   []string{"TestCommitsOfAnEarlierRunDoNotCount"},
	},
	{
		name:    "replay-trusts-page-cache",
		bug:     "after a kill, a replay drops the entries of records that are only in the page cache",
		oldText: "if err == nil {\n\t\terr = f.Sync() // also if it had them",
		newText: "if err == nil && wasMissing {\n\t\terr = f.Sync() // also if it had them",
		tests:   []string{"TestReplaySurvivesPowerLossAtEveryWrite"},
	},
	{
		name:    "commit-of-unsynced-segment",
		bug:     "the journal takes records of a segment whose name and predecessor are not durable",
		oldText: "s.base == 0 || l.RecoveryPoint() > s.base",
		newText: "true",
		tests:   everyJournalWrite,
	},
	{
		name:    "truncation-keeps-entries",
		bug:     "a follower truncates its log while the journal has the removed records",
		oldText: "if err := p.releaseFromJournal(log); err != nil {\n\t\treturn p.abandon",
		newText: "if err := error(nil); err != nil {\n\t\treturn p.abandon",
		tests:   simulated,
	},
	{
		name:    "vouches-for-all-topics",
		bug:     "a replica of an unsynced topic stays eligible after a power loss",
		oldText: "!keptAllWrites && !synced[c.topic.ID]",
		newText: "!keptAllWrites && len(synced) == 0",
		tests:   simulated,
	},
	{
		name:    "missing-state-unnoticed",
		bug:     "a broker vouches for its logs although the state of its journal is gone",
		oldText: "errors.Is(err, fs.ErrNotExist) && !isMarked",
		newText: "errors.Is(err, fs.ErrNotExist)",
		tests:   simulated,
	},
	{
		name:    "vouches-despite-damage",
		bug:     "a directory with a damaged journal still lists its topics as synced",
		oldText: "if err := removeDurably(e.FS, path, SyncedTopicsName); err != nil {",
		newText: "if err := error(nil); err != nil {",
		tests:   []string{"TestDamagedJournalIsReportedAndSetAside"},
	},
	{
		name:    "leader-requests-no-sync",
		bug:     "a new leader does not sync the records that its high watermark waits for",
		oldText: "if cfg.Durable && flushed < end {",
		newText: "if false {",
		tests:   simulated,
	},
	{
		name:    "turn-not-returned",
		bug:     "appends that arrive while a writer commits wait for the next append",
		oldText: "if len(w.mu.queue) > 0 { // runCommits",
		newText: "if false { // runCommits",
		tests:   []string{"TestTurnReturnsToTheJournal"},
	},
	{
		name:    "acks-one-before-sync",
		bug:     "acks=1 does not wait for the leader's disk",
		oldText: "case p.mu.leader.SyncedEnd() < pending.end:",
		newText: "case false:",
		tests:   []string{"TestAcksOneWaitsForTheLeadersDisk"},
	},
}
