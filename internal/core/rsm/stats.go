package rsm

import "time"

// Stats is how the machines over the partitions of one topic are, as who runs them tells it.
type Stats struct {
	Loops                   int
	Active, Loading, Failed int // machines; one that has failed could not be loaded

	Waiting, WaitingMax           int // commands that were not looked at yet
	AwaitingLoad, AwaitingLoadMax int // commands that wait for their machine to be loaded
	Uncommitted, UncommittedMax   int // steps whose replies wait for a commit, of the machine that has most

	// Since the start:
	LoadTimeMax time.Duration // from the lead of a partition until its log was read
	Reloads     int           // machines that were dropped after a failure
	Unreadable  int           // records that could not be read, each time that they were to be loaded
	Rejected    int           // appends that were refused for a reason that passes, such as a full disk
}
