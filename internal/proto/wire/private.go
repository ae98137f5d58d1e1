package wire

import (
	"encoding/json"
	"fmt"

	"github.com/moldau/moldau/internal/proto/ident"
)

// Private API keys are used only between Moldau nodes. They lie far above Kafka's keys and are not
// advertised. Their headers are never flexible.
const (
	// Hello is the first request on a connection between nodes. The request and the response are
	// each a [HelloMessage].
	Hello Key = 10000
	// QuorumMessage carries a Raft message of the metadata quorum and has no response. Package quorum
	// defines its body.
	QuorumMessage Key = 10001
	// QuorumRequest carries a request to a replica of the metadata log. The response is empty if the
	// request is empty or the node cannot serve it.
	QuorumRequest Key = 10002

	// The requests of cluster formation, whose JSON bodies node/control/formation defines. ProbeCluster
	// asks a node about its cluster, AssignNodeID asks for a node ID for a new node, and
	// PromoteVoter asks the quorum's leader to make a node a voter.
	ProbeCluster Key = 10010
	AssignNodeID Key = 10011
	PromoteVoter Key = 10012
	// WakeFetch completes a follower's waiting Fetch, so that the follower can send the next one. Its
	// body is a [WakeFetchRequest], and it has no response.
	WakeFetch Key = 10020
	// VerifyLog tells a leader that a follower has received corrupt records from it. Its body is a
	// [VerifyLogRequest], and it has no response.
	VerifyLog Key = 10021
	// CheckTxnParticipants asks transaction coordinators whether they know some open transactions.
	CheckTxnParticipants Key = 10030
	// ReportDataLoss tells transaction coordinators that partitions may have lost records.
	ReportDataLoss Key = 10031
	// FindTxnOutcomes asks transaction coordinators how the transactions of a restored topic have ended.
	FindTxnOutcomes Key = 10032
	// AccessShareState carries requests for any number of share groups to the share coordinators of a
	// broker. Its bodies are staterecord.ShareRequests and staterecord.ShareResults.
	AccessShareState Key = 10040
	// WriteDeadLetters appends a batch to a dead-letter topic. Its bodies are a [DeadLettersRequest] and a
	// [DeadLettersResponse].
	WriteDeadLetters Key = 10050
	// LoadSharePartitions tells a leader which share partitions it must keep loaded although no
	// member fetches, for example because they have dead letters to write. node/share defines its
	// JSON body, and its response is empty.
	LoadSharePartitions Key = 10060
	// NotifyQueues tells a broker which queues have ready records at the sender, and which of their
	// members have expired. node/share defines its JSON body, and its response is empty.
	NotifyQueues Key = 10061
	// AccessRegistry carries a request of the schema registry to the active controller. node/control/cluster
	// defines its JSON bodies.
	AccessRegistry Key = 10070
	// AdmitKerberosLogin asks a voter whether a login is new, and has it remember the login. Its body is a
	// kerberos.Authenticator in JSON. The response is LoginAdmitted, LoginReplayed, or a text that says why
	// the voter cannot tell.
	AdmitKerberosLogin Key = 10080

	// These have a [PrivateRequest] and a [PrivateResponse]. The active controller serves the first three,
	// whose JSON bodies are a staterecord.RemoteCommit, a controller.LostHistory and a controller.UserDeclaration.
	CommitRemoteLogs  Key = 10090
	ReportLostHistory Key = 10091
	DeclareUsers      Key = 10092
	// SnapshotStep is a broker's part in a snapshot for a mirror. node/mirror/snapshot defines its JSON bodies.
	SnapshotStep Key = 10100
)

// The definite responses to AdmitKerberosLogin.
const (
	LoginAdmitted = "admitted"
	LoginReplayed = "replayed"
)

// privateKeyNames lists the private keys.
var privateKeyNames = map[Key]string{
	Hello:         "Hello",
	QuorumMessage: "QuorumMessage",
	QuorumRequest: "QuorumRequest",

	ProbeCluster:         "ProbeCluster",
	AssignNodeID:         "AssignNodeID",
	PromoteVoter:         "PromoteVoter",
	WakeFetch:            "WakeFetch",
	VerifyLog:            "VerifyLog",
	CheckTxnParticipants: "CheckTxnParticipants",
	ReportDataLoss:       "ReportDataLoss",
	FindTxnOutcomes:      "FindTxnOutcomes",
	AccessShareState:     "AccessShareState",
	WriteDeadLetters:     "WriteDeadLetters",
	LoadSharePartitions:  "LoadSharePartitions",
	NotifyQueues:         "NotifyQueues",
	AccessRegistry:       "AccessRegistry",
	AdmitKerberosLogin:   "AdmitKerberosLogin",
	CommitRemoteLogs:     "CommitRemoteLogs",
	ReportLostHistory:    "ReportLostHistory",
	DeclareUsers:         "DeclareUsers",
	SnapshotStep:         "SnapshotStep",
}

// Private reports whether k is one of the private keys.
func (k Key) Private() bool { return k >= Hello && privateKeyNames[k] != "" }

// FormsCluster reports whether k is Hello or a request of cluster formation. A node sends no other
// request on a connection until the receiver has accepted its Hello.
func (k Key) FormsCluster() bool {
	return k == Hello || k == ProbeCluster || k == AssignNodeID || k == PromoteVoter
}

// NodeClientIDPrefix precedes the node ID in the client ID of the requests between nodes.
const NodeClientIDPrefix = "moldau-node-"

// Identity identifies one run of a node.
type Identity struct {
	ClusterID   string         `json:"cluster_id"` // empty until the node has founded or joined a cluster
	NodeID      ident.BrokerID `json:"node_id"`
	Incarnation ident.UUID     `json:"incarnation"` // new for every start of the process
	// Founder is the directory ID of the node that founded the cluster, or zero if it is unknown. It
	// tells apart two clusters that were founded with the same configured cluster ID.
	Founder ident.DirectoryID `json:"founder,omitzero"`
	// Generation counts the recoveries of the cluster's metadata quorum, in which an operator makes
	// one node the only voter after most voters were lost. Each one gives the cluster a new
	// Founder. Origin is the founder before the first, or zero if there was none or it is unknown.
	Generation int               `json:"generation,omitempty"`
	Origin     ident.DirectoryID `json:"origin,omitzero"`
	// Joining is true while the node has no metadata log, and so belongs to no generation.
	Joining bool `json:"joining,omitempty"`
	// Dedicated is true for a controller without the broker role.
	Dedicated bool `json:"dedicated,omitempty"`
}

// SameCluster reports whether the two nodes may talk to each other. A node that has no cluster yet
// may talk to any node.
func (id Identity) SameCluster(other Identity) bool {
	switch {
	case id.ClusterID == "" || other.ClusterID == "":
		return true
	case id.ClusterID != other.ClusterID:
		return false
	case id.Founder.IsZero() || other.Founder.IsZero():
		return id.Generation == other.Generation || id.Joining || other.Joining
	}
	return id.Founder == other.Founder
}

// DiffersByRecovery reports whether the two nodes were in one cluster until a recovery of its quorum
// separated them.
func (id Identity) DiffersByRecovery(other Identity) bool {
	neitherRecovered := id.Generation+other.Generation == 0
	if id.ClusterID != other.ClusterID || id.SameCluster(other) || neitherRecovered {
		return false
	}
	ours, theirs := id.FirstFounder(), other.FirstFounder()
	return ours.IsZero() || theirs.IsZero() || ours == theirs
}

// Supersedes reports whether id belongs to a later recovery of the cluster than other.
func (id Identity) Supersedes(other Identity) bool {
	return id.DiffersByRecovery(other) && id.Generation > other.Generation
}

// FirstFounder returns the founder of the cluster before any recovery, or zero if it is unknown.
func (id Identity) FirstFounder() ident.DirectoryID {
	if id.Generation == 0 {
		return id.Founder
	}
	return id.Origin
}

// Cluster names the node's cluster in a message that contrasts it with the cluster of other.
func (id Identity) Cluster(other Identity) string {
	switch {
	case id.ClusterID != other.ClusterID:
		return "cluster " + id.ClusterID
	case id.Generation > 0:
		return fmt.Sprintf("cluster %s as recovered on directory %s (recovery %d)",
			id.ClusterID, id.Founder, id.Generation)
	case id.DiffersByRecovery(other):
		return fmt.Sprintf("cluster %s as it was before its recovery", id.ClusterID)
	}
	return fmt.Sprintf("cluster %s as founded on directory %s", id.ClusterID, id.Founder)
}

// HelloMessage is the body of a Hello request or response. It is encoded as JSON, so that later
// releases can add fields.
type HelloMessage struct {
	Identity
	// Version is set in a request. It is the highest level of moldau.version that the caller supports.
	Version int16 `json:"version,omitempty"`
	// CallerPort is set in a response. It is the port from which the connection came, which differs
	// from the caller's own if there is a proxy in between.
	CallerPort int `json:"caller_port,omitempty"`
	// Rejected is set in a response if the caller may not act as a node. It gives the reason.
	Rejected string `json:"rejected,omitempty"`
}

const (
	// MoldauVersionFeature is the feature (KIP-584) whose finalized level says which releases can run
	// the cluster. Only the operator raises it, by finalizing an upgrade.
	MoldauVersionFeature = "moldau.version"
	// MoldauVersionMax is the highest level that this release supports. A release increments it if it
	// adds a level to any feature, or writes something that the previous release cannot read. It
	// may write that only once Image.Feature returns the new level.
	MoldauVersionMax = 8
	// MoldauVersionFirst is the level of the first releases, and MoldauVersionSecond the next one. The
	// levels between them belong to builds that were never released, and whose data no release reads.
	MoldauVersionFirst  = 1
	MoldauVersionSecond = 8
)

// helloBytesMax limits the size of a HelloMessage.
const helloBytesMax = 4 << 10

// AppendTo appends the encoded message to dst.
func (m HelloMessage) AppendTo(dst []byte) []byte {
	b, _ := json.Marshal(m) // strings, integers and a UUID always encode
	return append(dst, b...)
}

// ParseHello decodes a HelloMessage. It returns ErrMalformed for any other input.
func ParseHello(body []byte) (HelloMessage, error) {
	if len(body) > helloBytesMax {
		return HelloMessage{}, fmt.Errorf("%w: Hello of %d bytes", ErrMalformed, len(body))
	}
	var m HelloMessage
	if err := json.Unmarshal(body, &m); err != nil {
		return HelloMessage{}, fmt.Errorf("%w: Hello: %w", ErrMalformed, err)
	}
	return m, nil
}
