// Package share holds the delivery state of one share partition, and makes all decisions about it:
// which records a member acquires, what an acknowledgement does, when a record becomes a dead
// letter, and what is stored (KIP-932, KIP-1191, docs/internals/queues.md). It does no I/O. The partition's leader
// and the simulator drive a Partition in the same way:
//
//  1. Read the state from the share coordinator, which fences earlier leaders, and call Load.
//  2. To fetch, call ObserveLog and NextRead, pass the batches from that offset to the Scan, and
//     call Acquire. If that acquires nothing although the log had batches, repeat. Call Send once
//     the acquisition is written, just before the response leaves.
//  3. After every call, send NextWrite to the coordinator unless a write is under way, set a timer
//     for Deadline, produce the DeadLetters, and wake the waiting fetches if NextRead has a result.
//
// # Nothing is visible before it is stored
//
// A change takes effect in memory at once and is never rolled back. It gets a Version, and the
// response that reveals it waits until IsWritten. A write with an unknown outcome is simply
// followed by one that holds the whole state. Only a partition with a large state ever writes less.
//
// Acquisitions and renewals wait too, although few locks are stored. Their write proves that no
// newer leader has read the state. A deposed leader therefore cannot deliver a record that its
// successor has locked or has seen accepted (INV-Q2, INV-Q3).
//
// # Spans
//
// The state is a sorted list of spans, which are ranges of offsets with equal state. It covers all
// offsets, from the finished ones below the start offset to those that the log does not have yet.
// A record must be examined before it is acquired: that skips transaction markers, aborted records
// and compacted offsets, and finds its key and the time before which it must not be delivered. Only
// a limited window of records is examined, which bounds the number of spans. After a load, they are
// examined again. The list is divided into pages with summaries, so that a request need not walk it.
package share
