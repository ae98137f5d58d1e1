package compare

import (
	"encoding/xml"
	"slices"
	"testing"

	"github.com/moldau/moldau/bench/subject"
)

func TestChartScalesResourceUsage(t *testing.T) {
	r := &result{}
	r.addSample("produce", "", "CPU per GB", "s", "moldau", 1)
	if _, err := r.chart(subject.SyncBoth); err == nil {
		t.Error("drew a chart without results for Kafka")
	}
	r.addSample("produce", "", "CPU per GB", "s", "kafka", 2)
	r.addSample("produce", "", "rate", "MB/s", "moldau", 700) // not a resource
	r.addSample("produce", "", "rate", "MB/s", "kafka", 400)
	r.addSample(memory, "", "peak", "MiB", "moldau", 100)
	r.addSample(memory, "", "peak", "MiB", "kafka", 1000)
	text, err := r.chart(subject.SyncBoth)
	if err != nil {
		t.Fatal(err)
	}
	type rect struct {
		Width string `xml:"width,attr"`
	}
	var svg struct {
		Rects []rect   `xml:"rect"`
		Texts []string `xml:"text"`
	}
	if err := xml.Unmarshal(text, &svg); err != nil {
		t.Fatal(err)
	}
	if want := []rect{{"100%"}, {"215"}, {"430"}, {"43"}, {"430"}}; !slices.Equal(svg.Rects, want) {
		t.Errorf("got rectangles %v, want %v", svg.Rects, want)
	}
	for _, label := range []string{"Write to one partition", "Memory", subject.SyncBoth.Label()} {
		if !slices.Contains(svg.Texts, label) {
			t.Errorf("the texts %q lack the label %q", svg.Texts, label)
		}
	}
}
