package wire

// ReplicaFault is a replica that is offline or corrupt. The cluster metadata does not show such a
// fault while no other replica can take over.
type ReplicaFault struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Offline is false for a corrupt replica, which serves the records that it can read.
	Offline bool `json:"offline"`
	// Reason may name files, so it is empty unless the caller may describe the cluster.
	Reason string `json:"reason,omitempty"`
}

// Suspect is a broker that the active controller regards as unhealthy, or whose disk hangs.
type Suspect struct {
	Broker  int32  `json:"broker"`
	Message string `json:"message"` // a sentence that names the broker
	// Disability completes "broker N ..." if the broker cannot serve its replicas, and is otherwise empty.
	Disability string `json:"disability,omitempty"`
	// Replicas limits Disability to some partitions, by topic, if the broker has others on a disk that works.
	Replicas map[string][]int32 `json:"replicas,omitzero"`
}

// A StorageCondition is the kind of a StorageProblem.
type StorageCondition string

// The conditions. All but DirLowOnSpace and HeldByQueue make /healthz fail.
const (
	DirOffline        StorageCondition = "offline"
	DirFull           StorageCondition = "full" // produce requests are rejected
	DirLowOnSpace     StorageCondition = "low-on-space"
	NotFullyCompacted StorageCondition = "not-fully-compacted" // of a partition
	HeldByQueue       StorageCondition = "held-by-queue"       // the produce requests of a topic are rejected
)

// StorageProblem is a problem of a log directory, or of the compaction of a log.
type StorageProblem struct {
	Condition StorageCondition `json:"condition"`
	Dir       string           `json:"dir,omitempty"`   // the path of the log directory that has the condition
	Topic     string           `json:"topic,omitempty"` // with HeldByQueue
	Message   string           `json:"message"`         // as in /healthz
}
