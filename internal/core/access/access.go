// Package access defines Kafka's authorization model: principals, operations and resources. Request
// handlers describe each access as an Action and submit it to an Authorizer.
package access

// Operation is an ACL operation. The values match Kafka's AclOperation (S-31).
type Operation int8

// The operations of Kafka's authorization model.
const (
	Read            Operation = 3
	Write           Operation = 4
	Create          Operation = 5
	Delete          Operation = 6
	Alter           Operation = 7
	Describe        Operation = 8
	ClusterAction   Operation = 9
	DescribeConfigs Operation = 10
	AlterConfigs    Operation = 11
	IdempotentWrite Operation = 12
	TwoPhaseCommit  Operation = 15
)

// Resource is an ACL resource type. The values match Kafka's ResourceType (S-30).
type Resource int8

// The resources of Kafka's authorization model.
const (
	Topic           Resource = 2
	Group           Resource = 3
	Cluster         Resource = 4
	TransactionalID Resource = 5
)

// ClusterName is the name of the one Cluster resource.
const ClusterName = "kafka-cluster"

// Action is an attempt by a principal to perform an operation on a named resource.
type Action struct {
	Principal string // "User:alice"
	Host      string // address without port
	Listener  string
	Operation Operation
	Resource  Resource
	Name      string
}

// Authorizer decides whether an action is allowed. Implementations must be safe for concurrent use.
type Authorizer interface {
	Allowed(Action) bool
}

// AllowAll is the Authorizer used when none is configured (S-33).
type AllowAll struct{}

// Allowed is always true.
func (AllowAll) Allowed(Action) bool { return true }

// Operations returns the bit set of all operations defined for a resource type, in the format of
// the authorized operations fields of Metadata and DescribeCluster (S-31, S-33).
func Operations(r Resource) int32 {
	var set int32
	for _, op := range operations[r] {
		set |= 1 << op
	}
	return set
}

var operations = map[Resource][]Operation{
	Topic:           {Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs},
	Group:           {Read, Delete, Describe, DescribeConfigs, AlterConfigs},
	Cluster:         {Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe},
	TransactionalID: {Describe, Write, TwoPhaseCommit},
}
