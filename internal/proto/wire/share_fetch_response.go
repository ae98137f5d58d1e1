package wire

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// ShareFetchResponse is the body of a ShareFetch response in version 1 or 2, without the record
// data (KIP-932).
type ShareFetchResponse struct {
	ThrottleMs    int32
	Code          errcode.Code
	Message       string // empty for null
	LockTimeoutMs int32
	KeepsLocks    bool  // see KeepLocksTag
	JobTimeoutMs  int32 // see JobTimeoutTag; 0 omits it
	// TakesPostponements says that the broker knows PostponeTag.
	TakesPostponements bool
	// Partitions has the partitions of each topic next to each other.
	Partitions []ShareFetchResult
	Endpoints  []NodeEndpoint // of the leaders that the partitions name
}

// ShareFetchResult is the response for one partition. An empty message is encoded as null.
type ShareFetchResult struct {
	Topic       ident.TopicID
	Index       int32
	Code        errcode.Code
	Message     string
	AckCode     errcode.Code
	AckMessage  string
	Leader      CurrentLeader
	RecordBytes int
	Acquired    []AcquiredRecords
}

// AcquiredRecords is an inclusive range of offsets that are locked for a member.
type AcquiredRecords struct {
	First, Last   moldau.Offset
	DeliveryCount int16
}

// AppendTo appends the response to dst. For each partition that has record bytes, in their order,
// it returns a splice: the position in dst at which the sender must insert the records.
func (r *ShareFetchResponse) AppendTo(dst []byte) ([]byte, []Splice) {
	a := appender{buf: dst, flexible: true}
	a.int32(r.ThrottleMs)
	a.int16(int16(r.Code))
	a.nullableString(r.Message)
	a.int32(r.LockTimeoutMs)
	topics := 0
	for rest := r.Partitions; len(rest) > 0; rest = rest[countFirstTopic(rest):] {
		topics++
	}
	a.count(topics)
	var splices []Splice
	for rest := r.Partitions; len(rest) > 0; {
		n := countFirstTopic(rest)
		a.uuid(rest[0].Topic)
		a.count(n)
		for i := range n {
			splices = a.shareFetchResult(&rest[i], splices)
		}
		a.tagCount(0)
		rest = rest[n:]
	}
	a.count(len(r.Endpoints))
	for _, node := range r.Endpoints {
		a.endpoint(node)
	}
	a.shareFetchTags(r)
	return a.buf, splices
}

func (a *appender) shareFetchTags(r *ShareFetchResponse) {
	count := 0
	for _, isSet := range [...]bool{r.KeepsLocks, r.JobTimeoutMs != 0, r.TakesPostponements} {
		if isSet {
			count++
		}
	}
	a.tagCount(count)
	if r.KeepsLocks {
		a.tag(KeepLocksTag, 0 /* size */)
	}
	if r.JobTimeoutMs != 0 {
		a.tag(JobTimeoutTag, 4 /* size */)
		a.int32(r.JobTimeoutMs)
	}
	if r.TakesPostponements {
		a.tag(PostponeTag, 0 /* size */)
	}
}

// countFirstTopic returns how many results belong to the topic of the first one.
func countFirstTopic(results []ShareFetchResult) int {
	n := 1
	for n < len(results) && results[n].Topic == results[0].Topic {
		n++
	}
	return n
}

func (a *appender) shareFetchResult(p *ShareFetchResult, splices []Splice) []Splice {
	a.int32(p.Index)
	a.int16(int16(p.Code))
	a.nullableString(p.Message)
	a.int16(int16(p.AckCode))
	a.nullableString(p.AckMessage)
	a.int32(int32(p.Leader.ID))
	a.int32(int32(p.Leader.Epoch))
	a.tagCount(0)
	a.count(p.RecordBytes)
	if p.RecordBytes > 0 {
		splices = append(splices, Splice{At: len(a.buf), Len: p.RecordBytes})
	}
	a.count(len(p.Acquired))
	for _, records := range p.Acquired {
		a.int64(int64(records.First))
		a.int64(int64(records.Last))
		a.int16(records.DeliveryCount)
		a.tagCount(0)
	}
	a.tagCount(0)
	return splices
}
