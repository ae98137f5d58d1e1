package membership

import (
	"cmp"
	"fmt"
)

// TaskID identifies a task by sub-topology index and partition (ST-96).
type TaskID struct {
	Sub       int
	Partition int32
}

func (id TaskID) String() string { return fmt.Sprintf("%d_%d", id.Sub, id.Partition) }

// MarshalText implements encoding.TextMarshaler.
func (id TaskID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *TaskID) UnmarshalText(b []byte) error {
	_, err := fmt.Sscanf(string(b), "%d_%d", &id.Sub, &id.Partition)
	return err
}

// Compare orders tasks by sub-topology, and then by partition.
func (id TaskID) Compare(other TaskID) int {
	return cmp.Or(cmp.Compare(id.Sub, other.Sub), cmp.Compare(id.Partition, other.Partition))
}
