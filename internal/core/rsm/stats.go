package rsm

import "time"

// Stats describes the state machines of one internal topic, as reported by their runtime.
type Stats struct {
	Loops                   int // event loops over which the state machines are spread
	Active, Loading, Failed int // state machines by status; Failed ones could not be loaded

	// Each pair is a current count and its limit.
	Waiting, WaitingMax           int // commands queued for the event loops
	AwaitingLoad, AwaitingLoadMax int // commands waiting for their state machine to load
	Uncommitted, UncommittedMax   int // outputs awaiting commit, in the state machine with the most

	// The remaining fields cover the time since the process started.
	LoadTimeMax time.Duration // longest time from becoming leader to finishing the load
	Reloads     int           // state machines discarded after a failure
	Unreadable  int           // undecodable records, counted on every load
	Rejected    int           // appends rejected with a retriable error, such as a full disk
}
