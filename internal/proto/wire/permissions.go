package wire

// PermissionsTag is the tagged field of DescribeLogDirs with which a client asks what it may do. It holds
// a JSON array of Permission, and in the response a boolean for each. The authorized operations of
// KIP-430 do not cover prefixes or transactional IDs, and need DESCRIBE on the resource.
const PermissionsTag = 10121

// The limits of one request. A check for any name reads all ACLs of the resource type.
const (
	PermissionsMax        = 100
	AnyNamePermissionsMax = 8
)

// Permission is an operation on a resource. The numbers are those of Kafka's ACLs.
type Permission struct {
	Operation int8   `json:"operation"`
	Resource  int8   `json:"resource"`
	Name      string `json:"name"`
	AnyName   bool   `json:"anyName"` // on at least one resource of the type, instead of Name
}
