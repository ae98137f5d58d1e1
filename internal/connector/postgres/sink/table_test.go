package sink

import "testing"

// Otherwise a deletion misses the row whose key was rounded when it was stored.
func TestArrayKeyIsComparedRounded(t *testing.T) {
	c := column{Type: "numeric[]"}
	c.IsArray = true
	c.BoundedType = "numeric(5,2)"
	c.Modifier = 5<<16 + 2 + 4
	if got, want := c.keyValue("c0"), "(c0::numeric(5,2)[])"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
