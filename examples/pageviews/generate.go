// Package pageviews generates and parses web access logs. They are the input of the demo, the
// client tests and the benchmarks.
//
// The lines are in the combined format of Apache httpd and nginx:
//
//	198.18.3.77 - - [01/Jan/2026:00:00:01 +0000] "GET /docs/quickstart HTTP/1.1" 200 18211 "https://example.org/" "Mozilla/5.0 …"
//
// Simulated visitors follow links, so the referrer is their previous page. Page popularity has a
// Zipf distribution, and traffic drops at night. Paths contain no spaces or query strings, so awk
// '{n[$7]++}' counts the views per page.
package pageviews

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"time"
)

// Epoch is the time of the first line; a million lines cover about a day.
var Epoch = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// Generate writes the given number of lines to w. The output for a seed is the same on every
// platform, and a shorter log is a prefix of a longer one.
func Generate(w io.Writer, seed uint64, lines int) error {
	out := bufio.NewWriterSize(w, 256<<10)
	g := newGenerator(seed)
	var line []byte
	for range lines {
		line = g.appendLine(line[:0])
		if _, err := out.Write(line); err != nil {
			return fmt.Errorf("write access log: %w", err)
		}
	}
	if err := out.Flush(); err != nil {
		return fmt.Errorf("write access log: %w", err)
	}
	return nil
}

// visitorsMax is the number of concurrent visitors.
const visitorsMax = 2048

// noReferrer is logged for a visitor that sends no referrers.
const noReferrer = "-"

// visitor is one person or robot on the site.
type visitor struct {
	host  string
	agent string
	// from is the referrer of the next view: an external site at first, then the previous page.
	from string
	// seen holds the ranks of the most recent pages, which are in the browser's cache, or -1.
	seen [4]int32
	left int // views until the visitor leaves
}

type generator struct {
	rand     *rand.Rand
	site     *site
	visitors []visitor
	now      time.Duration // since Epoch
	second   int64         // the second since Epoch that stamp shows; -1 before the first line
	stamp    []byte        // now, in stampFormat
}

func newGenerator(seed uint64) *generator {
	g := &generator{
		rand:     rand.New(rand.NewPCG(seed, 0x7061676576696577)), // "pageview" in ASCII
		site:     newSite(),
		visitors: make([]visitor, visitorsMax),
		second:   -1,
	}
	for i := range g.visitors {
		g.replaceVisitor(&g.visitors[i])
	}
	return g
}

// replaceVisitor resets v to a new visitor.
func (g *generator) replaceVisitor(v *visitor) {
	a := &agents[pick(g.rand, agentWeights)]
	v.agent = a.name
	v.left = 1 + int(g.rand.Uint32N(uint32(a.views)))
	v.from = referrers[pick(g.rand, referrerWeights)]
	if a.robot {
		v.from = noReferrer
	}
	v.seen = [4]int32{-1, -1, -1, -1}
	v.host = g.host()
}

// host draws an address from the ranges that are set aside for benchmarks (198.18.0.0/15, RFC
// 2544) and documentation (2001:db8::/32, RFC 3849). One in five is an IPv6 address. The variable
// parts are bit fields of one random number.
func (g *generator) host() string {
	n := g.rand.Uint32()
	if n%5 == 0 {
		return "2001:db8:" + strconv.FormatUint(uint64(n>>16), 16) + "::" + strconv.FormatUint(uint64(n>>4&0xfff|1), 16)
	}
	b := append(make([]byte, 0, 16), "198."...)
	b = append(strconv.AppendUint(b, uint64(18+n>>31), 10), '.')
	b = append(strconv.AppendUint(b, uint64(n>>16&0xff), 10), '.')
	return string(strconv.AppendUint(b, uint64(n>>8&0xff), 10))
}

func (g *generator) appendLine(b []byte) []byte {
	g.advanceTime()
	v := &g.visitors[g.rand.Uint32N(visitorsMax)]
	if v.left == 0 {
		g.replaceVisitor(v)
	}
	v.left--
	rank := g.site.draw(g.rand)
	p := &g.site.pages[rank]
	cached := false
	for _, s := range v.seen {
		cached = cached || s == int32(rank)
	}
	copy(v.seen[1:], v.seen[:3])
	v.seen[0] = int32(rank)
	status, size := p.respond(g.rand, cached)

	b = append(append(b, v.host...), " - - ["...)
	b = append(append(b, g.stamp...), `] "`...)
	b = append(append(append(b, p.method...), ' '), p.path...)
	b = append(append(b, ` HTTP/1.1" `...), status...)
	b = append(b, ' ')
	if size == 0 {
		b = append(b, '-')
	} else {
		b = strconv.AppendInt(b, int64(size), 10)
	}
	b = append(append(b, ` "`...), v.from...)
	b = append(append(append(b, `" "`...), v.agent...), '"', '\n')
	if v.from != noReferrer {
		v.from = p.url
	}
	return b
}

// load is the traffic in each hour of the day, as a percentage of the mean.
var load = [24]uint64{
	55, 42, 34, 30, 30, 36, 52, 78, 104, 126, 138, 142, 138, 140, 142, 138, 132, 128, 130, 138, 142, 130, 104, 76,
}

// gapMean is the mean time between two lines.
const gapMean = 86 * time.Millisecond

// advanceTime moves the clock to the next request.
func (g *generator) advanceTime() {
	hour := g.now / time.Hour % 24
	g.now += time.Duration(g.rand.Uint64N(2*uint64(gapMean)) * 100 / load[hour])
	if s := int64(g.now / time.Second); s != g.second {
		g.second = s
		g.stamp = Epoch.Add(g.now).AppendFormat(g.stamp[:0], stampFormat)
	}
}

// stampFormat is the time layout of the combined format.
const stampFormat = "02/Jan/2006:15:04:05 -0700"

// pick draws an index with the given cumulative weights; the last one is the sum of all.
func pick(r *rand.Rand, cumulative []uint32) int {
	n := r.Uint32N(cumulative[len(cumulative)-1])
	for i, c := range cumulative {
		if n < c {
			return i
		}
	}
	return len(cumulative) - 1
}
