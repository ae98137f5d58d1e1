package staterecord

// UnnumberedSnapshot is a MirrorSnapshot as format version 1 stored it. It has the offsets of all groups,
// and so replaces those of the previous snapshot. The metadata image holds what Convert returns.
//
// Both layouts have the same type and version, so Decode tells them apart by their content.
type UnnumberedSnapshot struct {
	Mirror      string
	TakenMs     int64
	Provisional bool
	Topics      []string
	Offsets     []SnapshotOffset
	Damage      string
}

// SnapshotOffset is the position of a group in an UnnumberedSnapshot.
type SnapshotOffset struct {
	Group   string
	IsQueue bool
	GroupOffset
}

// SnapshotTimeEnd is the exclusive limit of MirrorSnapshot.TakenMs, in the year 10889. With a later time,
// the record would be taken for an UnnumberedSnapshot.
const SnapshotTimeEnd = 1 << 48

// isUnnumberedSnapshot reports which layout the fields in c have. Both begin with a string and 8 bytes.
// An UnnumberedSnapshot continues with a boolean and the compact length of an array, which is never 0.
// A MirrorSnapshot continues with the two highest bytes of its time.
func isUnnumberedSnapshot(c codec) bool {
	c.string(new(string))
	c.consume(8)
	next := c.consume(2)
	return next != nil && next[0] <= 1 && next[1] != 0
}

// Type is MirrorSnapshotType.
func (*UnnumberedSnapshot) Type() Type { return MirrorSnapshotType }

func (s *UnnumberedSnapshot) fields(c *codec) {
	c.string(&s.Mirror)
	int64Field(c, &s.TakenMs)
	c.bool(&s.Provisional)
	array(c, &s.Topics, 1 /* minBytes */, c.string)
	array(c, &s.Offsets, 17 /* minBytes */, func(o *SnapshotOffset) {
		c.string(&o.Group)
		c.bool(&o.IsQueue)
		c.string(&o.Topic)
		int32Field(c, &o.Partition)
		int64Field(c, &o.Offset)
		c.string(&o.Metadata)
		c.tags()
	})
	c.string(&s.Damage)
	c.tags()
}

// Convert returns the snapshot, with the number 0, and all of its groups.
func (s *UnnumberedSnapshot) Convert() (*MirrorSnapshot, []*GroupSnapshot) {
	var groups []*GroupSnapshot
	offsets := map[string][]GroupOffset{}
	for _, o := range s.Offsets {
		if offsets[o.Group] == nil {
			groups = append(groups, &GroupSnapshot{Mirror: s.Mirror, Group: o.Group, IsQueue: o.IsQueue})
		}
		offsets[o.Group] = append(offsets[o.Group], o.GroupOffset)
	}
	for _, g := range groups {
		g.Offsets = PackOffsets(offsets[g.Group])
	}
	return &MirrorSnapshot{
		Mirror:      s.Mirror,
		TakenMs:     s.TakenMs,
		Provisional: s.Provisional,
		Topics:      s.Topics,
		Damage:      s.Damage,
	}, groups
}
