// Package group implements the group coordinator: group membership, rebalancing and committed
// offsets for one partition of __consumer_offsets.
//
// # State machine
//
// [Groups] is a deterministic state machine (rsm.Machine). It performs no I/O and reads no clock.
// Each request is a method that takes the current time and a ticket that identifies the caller, and
// returns an [Output] of records, replies and effects. Package coordinator passes the records to
// [Groups.Replay], appends them to the log, and releases the replies once the records are
// committed. A reply can come from a later operation: the JoinGroup that completes a rebalance also
// returns the responses of all the other members. Timeouts are driven through [Groups.Deadline] and
// [Groups.Tick].
//
// Records have Apache Kafka's format. They hold generations, epochs, members, assignments and
// offsets. Waiting requests and timers are not persisted. After a load every member gets a new
// session timeout, and clients retry the requests that were in flight.
//
// # Group types
//
// The part of a group that depends on its type is behind the interfaces in membership.go. Every
// type implements membership, and a type that serves JoinGroup implements classicProtocol. A type
// in which the coordinator assigns and members only send heartbeats implements heartbeatMembership.
// Its members, epochs and topic hash are in heartbeat_state.go, and its timeouts in
// heartbeat_deadlines.go.
//
// # Classic protocol
//
// A classic group (classicGroup) rebalances in two phases. In the join phase (join.go) the
// coordinator delays the JoinGroup responses until all members have rejoined or the rebalance
// timeout expires, and then starts a new generation. In the sync phase (sync.go) the leader, which
// is a client, sends the assignment. The coordinator persists it and returns each member its part.
// Operations modify a classic group in place. A group record is written when a generation is
// assigned, the group becomes empty, or a static member is replaced.
//
// # Consumer protocol
//
// In a consumer group (consumerGroup, KIP-848) the coordinator computes the assignment, and there
// is no group-wide barrier. Three epochs track progress:
//   - The group epoch is bumped when members, subscriptions or subscribed topics change.
//   - The target assignment epoch is the group epoch for which an assignor (package assignor) last
//     ran.
//   - A member's epoch advances to the target epoch after the member has revoked the partitions
//     that are not in its target.
//
// A partition is assigned to a member only after its previous owner has revoked it or has been
// removed, so it never has two owners. The persistent state of a consumer group changes only by
// replaying records. An operation (consumerOp) works on a copy, so a rejected request is undone by
// discarding its records. Groups can be converted between the two protocols while in use
// (consumer_convert.go).
//
// # Share groups
//
// A share group (shareGroup, KIP-932) has the epochs of a consumer group. Its members share
// partitions, so each receives its target assignment at once. The group has no committed offsets.
// Instead the share coordinator holds delivery state for each partition, which the group
// initializes before it assigns the partition, and resets or deletes for an administrator
// (share_tasks.go).
//
// # Streams groups
//
// A streams group (streamsGroup, KIP-1071) has the epochs of a consumer group, but assigns the tasks
// of a topology (package topology) as active, standby and warm-up copies. A task is active on one
// member, and a process has one copy of it at most (streams_reconcile.go). A task with state moves
// in two assignments: the first gives its future owner a warm-up copy, and the second follows when
// that copy has caught up (streams_warmup.go).
//
// # Offsets
//
// Committed offsets belong to the group regardless of its protocol. Transactional offset commits
// stay pending until the transaction's marker is replayed (txn_offsets.go). Offsets are deleted
// when their retention expires or their topic is deleted, but outlive the default retention while
// their logs have them (overdue.go). Added partitions start at 0 (added_partitions.go), and so do
// topics that are newer than a subscriber (new_topics.go). A position in a deleted topic never
// counts for its successor (replaced_topics.go).
//
// # Reads
//
// Describing and listing groups, and fetching offsets without require_stable, return the committed
// state without waiting for the records that are still being replicated (committed.go).
//
// # Rebalance journal
//
// The start and the end of each rebalance are emitted as [Rebalance] effects, with the cause, the
// moved partitions and the time for which partitions were not consumed. The journal is diagnostic
// and is not persisted.
//
// Rule IDs such as G-1 refer to docs/internals/contract.md.
package group
