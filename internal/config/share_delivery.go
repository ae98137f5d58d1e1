package config

import (
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/saturate"
)

// ShareDelivery holds the configs of a share group that govern the delivery of its records.
type ShareDelivery struct {
	IsQueue          bool
	MemberRecordsMax int32 // that a member of a queue holds at one broker; 0 follows its pace
	IsPaused         bool

	OffsetReset   OffsetReset
	ReadCommitted bool

	LockDuration  time.Duration
	LocksMax      int32 // per partition
	MayRenew      bool
	DeliveryLimit int16
	// IsLimitSet means that the group or a broker sets DeliveryLimit. Only then does it discard records.
	IsLimitSet bool
	// ForcesRecordLimit gives every fetch the acquire mode record_limit, which some clients cannot ask for.
	ForcesRecordLimit bool
	// HasDeadLetterTopic is true if the group names one, whether or not it can be used.
	HasDeadLetterTopic bool

	// A record waits for Backoff after its first failed delivery. Each further failure multiplies the
	// wait, up to BackoffMax, which is at least Backoff.
	Backoff           time.Duration
	BackoffMax        time.Duration
	BackoffMultiplier float64

	Delay    time.Duration // before the first delivery
	KeyOrder bool          // a record waits until the earlier records of its key are finished
}

// OffsetReset says where a share group starts in a partition. The zero value is the latest offset.
type OffsetReset struct {
	Earliest bool
	// ByDuration selects the first record that is at most Duration old, or else the latest offset.
	ByDuration bool
	Duration   time.Duration
}

// ResolveShareDelivery builds the configuration of a share group from its overrides (l.Resource) and
// the broker's layers. Overrides are clamped to the broker's minimum and maximum (C-35).
func ResolveShareDelivery(l Layers) ShareDelivery {
	r := reader{layers: l, scope: ScopeGroup}
	bounds := reader{layers: l, scope: ScopeBroker}
	bounded := func(setting string) int64 {
		value := r.i64("share." + setting)
		if _, isSet := l.Resource["share."+setting]; !isSet {
			return value
		}
		highest := bounds.i64("group.share.max." + setting)
		if limit, ok := l.QueueLimit("share." + setting); ok {
			highest = limit
		}
		return min(max(value, bounds.i64("group.share.min."+setting)), highest)
	}
	backoff := r.ms("moldau.queue.backoff.ms")
	_, hasOwnLimit := l.Resource["share.delivery.count.limit"]
	return ShareDelivery{
		IsQueue:            IsQueue(l.Resource),
		MemberRecordsMax:   r.i32("moldau.queue.member.max.records"),
		IsPaused:           r.boolean("moldau.queue.paused"),
		OffsetReset:        parseOffsetReset(r.get("share.auto.offset.reset")),
		ReadCommitted:      r.get("share.isolation.level") == "read_committed",
		LockDuration:       saturate.Millis(bounded("record.lock.duration.ms")),
		LocksMax:           int32(bounded("partition.max.record.locks")),
		MayRenew:           r.boolean("share.renew.acknowledge.enable"),
		DeliveryLimit:      int16(bounded("delivery.count.limit")),
		IsLimitSet:         hasOwnLimit || bounds.isSet("group.share.delivery.count.limit"),
		ForcesRecordLimit:  r.get("moldau.queue.acquire.mode") == "record_limit",
		HasDeadLetterTopic: trim(l.Resource["errors.deadletterqueue.topic.name"]) != "",
		Backoff:            backoff,
		BackoffMax:         max(backoff, r.ms("moldau.queue.backoff.max.ms")),
		BackoffMultiplier:  r.float("moldau.queue.backoff.multiplier"),
		Delay:              r.ms("moldau.queue.delay.ms"),
		KeyOrder:           r.get("moldau.queue.order") == "key",
	}
}

// parseOffsetReset parses a value that checkOffsetReset accepts.
func parseOffsetReset(value string) OffsetReset {
	period, byDuration := strings.CutPrefix(value, "by_duration:")
	if !byDuration {
		return OffsetReset{Earliest: value == "earliest"}
	}
	parts := isoDuration.FindStringSubmatch(strings.ReplaceAll(period, ",", "."))
	amount := func(part string) float64 {
		f, _ := strconv.ParseFloat(strings.TrimRight(part, "DHMSdhms"), 64) // 0 for an absent part
		return f
	}
	// The groups of the pattern are the days, the whole part from T on, the hours, the minutes and
	// the seconds.
	hours := amount(parts[1])*24 + amount(parts[3])
	minutes := hours*60 + amount(parts[4])
	seconds := minutes*60 + amount(parts[5])
	return OffsetReset{ByDuration: true, Duration: saturate.Seconds(seconds)}
}
