package streams

import "testing"

// Earlier versions wrote no tag, and kept the derived rows of a derived table.
func TestPendingUpdatesWithoutTag(t *testing.T) {
	t.Parallel()
	spec := &storeSpec{viewOf: "table"}
	key := make([]byte, numberBytes)
	untagged := make([]byte, rangeBytes)
	if err := checkPendingUpdates(spec, &node{}, key, untagged); err != nil {
		t.Errorf("the updates of a stored table are rejected: %v", err)
	}
	if err := checkPendingUpdates(spec, &node{readsDerivedTable: true}, key, untagged); err == nil {
		t.Error("the updates of a derived table are taken for those of its parent")
	}
}
