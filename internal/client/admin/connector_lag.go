package admin

import (
	"context"
	"maps"
	"slices"
	"time"
)

// ConnectorDescription is the last report of a connector, with what the cluster says about it now.
type ConnectorDescription struct {
	ConnectorStatus
	System ConnectorSystem `json:"system"`
	// Failure is the result of ConnectorStatus.Failure.
	Failure string `json:"failure,omitempty"`
	*Lag           // nil if the connector reads no topic
	Group   string `json:"group,omitempty"` // that has its offsets, or a copy of them
	// RejectsKept counts the records in the topic Rejects, which other pipes may share.
	RejectsKept *RecordCount `json:"rejectsKept,omitempty"`
}

// RecordCount is a number of records, of which there was no time to read all if it IsLowerBound.
type RecordCount struct {
	Records      int64 `json:"records"`
	IsLowerBound bool  `json:"lowerBound,omitempty"`
}

// DescribeConnectors is ListConnectors with the lag of this moment, also for a connector that has exited or cannot
// reach its database. Unless name is empty, it describes only the connectors with that name.
func (cl *Client) DescribeConnectors(
	ctx context.Context, system ConnectorSystem, name string, now time.Time,
) ([]ConnectorDescription, error) {
	reports, err := cl.ListConnectors(ctx, system, now)
	reports = slices.DeleteFunc(reports, func(s ConnectorStatus) bool { return name != "" && s.Name != name })
	return ReadEach(reports, func(s ConnectorStatus) ConnectorDescription {
		d := s.Describe(system)
		if s.Kind != ConnectorSource && s.Kind != ConnectorHook {
			cl.measureConnector(ctx, &d)
		}
		if s.Rejects != "" {
			d.RejectsKept = cl.countCommitted(ctx, s.Rejects)
		}
		return d
	}), err
}

// Describe returns the part of a description that needs no request.
func (s ConnectorStatus) Describe(system ConnectorSystem) ConnectorDescription {
	return ConnectorDescription{ConnectorStatus: s, System: system, Failure: s.Failure()}
}

// offsetsGroup returns the zero value for an Iceberg sink, whose offsets are only in its tables.
func (d ConnectorDescription) offsetsGroup() GroupSummary {
	switch d.System {
	case Iceberg:
		return GroupSummary{}
	case Deliveries:
		return GroupSummary{Name: d.Name, Type: ShareGroupType}
	default:
		return GroupSummary{Name: d.System.ID(d.Kind, d.Name)}
	}
}

// measureConnector takes the lag from the connector's group. Without one, or without the permission, it takes the
// reported lag.
func (cl *Client) measureConnector(ctx context.Context, d *ConnectorDescription) {
	group := d.offsetsGroup()
	d.Group = group.Name
	var topics []string
	for _, t := range d.Tables {
		topics = append(topics, t.Topic)
	}
	lags := map[string]Lag{}
	if d.Group != "" {
		if topics == nil { // it has failed before it knew its tables
			progress, _ := cl.fetchProgress(ctx, group.Name, group.Type)
			topics = slices.Collect(maps.Keys(progress.Next))
		}
		// The group of a sink is only a copy, so a missing offset says nothing.
		measured, _ := cl.measureGroup(ctx, group, topics, d.Kind != ConnectorSink /* startsAtOldest */)
		maps.Copy(lags, measured)
	} else {
		open, _ := cl.MeasureOpenRecords(ctx, topics) // the sink does not know what blocks it
		for _, t := range d.Tables {
			if lag, isKnown := open[t.Topic]; isKnown {
				reported := t.reportedLag() // it is a few seconds old
				lag.Records = max(lag.Records, reported.Records)
				lag.IsLowerBound = lag.IsLowerBound || reported.IsLowerBound
				lags[t.Topic] = lag
			}
		}
	}
	for i, t := range d.Tables {
		lag, isMeasured := lags[t.Topic]
		switch {
		case !isMeasured || (lag.IsLowerBound && t.Lag != nil):
			lags[t.Topic] = t.reportedLag()
		case lag.IsLowerBound:
			d.Tables[i].Lag = nil
		default:
			d.Tables[i].Lag = &lag.Records
		}
	}
	d.Lag = new(SumLags(lags))
	if len(lags) == 0 {
		d.Lag = new(UnknownLag())
	}
}

func (t ConnectorTable) reportedLag() Lag {
	if t.Lag == nil {
		return UnknownLag()
	}
	return Lag{Records: *t.Lag}
}

// countCommitted returns nil if the topic cannot be read.
func (cl *Client) countCommitted(ctx context.Context, topic string) *RecordCount {
	const budget = 100 * time.Millisecond
	partitions, err := cl.SelectPartitions(ctx, []string{topic}, nil /* selected */)
	if err != nil {
		return nil
	}
	bounds, err := cl.FetchOffsetBounds(ctx, partitions, ReadCommitted)
	if err != nil {
		return nil
	}
	scan := Scan[struct{}]{
		Topic:     topic,
		Ranges:    map[int32]OffsetRange{},
		Isolation: ReadCommitted,
		Limit:     1,
		Budget:    budget,
		Match:     func(Record) (struct{}, bool) { return struct{}{}, false },
	}
	for partition, end := range bounds.End[topic] {
		scan.Ranges[partition] = OffsetRange{bounds.Start[topic][partition], end}
	}
	result := ScanRecords(ctx, cl, scan)
	if len(result.Errors) > 0 {
		return nil
	}
	return &RecordCount{Records: result.Scanned, IsLowerBound: len(result.Remaining) > 0}
}
