package wire

// ReplicaFaultsTag is the tagged field of DescribeLogDirs that requests the faulty replicas of a
// broker. In the response it holds a JSON array of ReplicaFault.
const ReplicaFaultsTag = 10002

// ReplicaFault is a replica that is offline or corrupt. The cluster metadata does not show such a
// fault while no other replica can take over (ADR 0027).
type ReplicaFault struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Offline is false for a corrupt replica, which serves the records that it can read.
	Offline bool `json:"offline"`
	// Reason may name files, so it is empty unless the caller may describe the cluster.
	Reason string `json:"reason,omitempty"`
}

// WarningsTag is the tagged field of DescribeLogDirs that requests the problems of a broker that
// its replicas do not show, such as an unavailable remote store. In the response it holds a JSON
// array of sentences.
// In DescribeQuorum, it likewise requests the warnings about outdated builds.
const WarningsTag = 10003

// SuspectsTag is the tagged field of DescribeLogDirs that requests the brokers that are unfenced but
// sick, as far as a broker knows. In the response it holds a JSON array of Suspect.
const SuspectsTag = 10031

// Suspect is a broker that the active controller suspects, or whose disk hangs (ADR 0043).
type Suspect struct {
	Broker  int32  `json:"broker"`
	Message string `json:"message"` // a sentence that names the broker
	// Disability completes "broker N ..." if the broker cannot serve its replicas, and is otherwise empty.
	Disability string `json:"disability,omitempty"`
}
