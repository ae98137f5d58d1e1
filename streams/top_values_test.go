package streams_test

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

func textLength(s string) int { return len(s) }

func TestTopValuesEmitsOnlyChanges(t *testing.T) {
	b := streams.NewBuilder().UseJSON()
	g := textSource(b, "in").GroupByKey()
	streams.TopValues(g, 2, textLength).ToStream().To("all")
	perWindow := streams.TopValuesWindows(g, streams.Tumbling(ms(3), streams.Grace(0)), 1, textLength)
	streams.MapKeys(perWindow.ToStream(), keyAndStart).To("windows")
	d := startDriver(t, b)
	for at, value := range []string{"aa", "b", "c", "dd", "eee", "ff"} {
		textInput(d, "in").SendRecord(textAt("k", value, at))
		d.Restart()
	}
	checkRecords(t, "all", textOutput(d, "all"),
		[]string{`k=["aa"]@0`, `k=["aa","b"]@1`, `k=["aa","dd"]@3`, `k=["eee","aa"]@4`})
	checkRecords(t, "windows", textOutput(d, "windows"), []string{`k@0=["aa"]@0`, `k@3=["dd"]@3`, `k@3=["eee"]@4`})
}

func TestLowValueRenewsTheTimeToLiveOfATop(t *testing.T) {
	b := streams.NewBuilder().UseJSON()
	streams.TopValues(textSource(b, "in").GroupByKey(), 1, textLength, streams.TimeToLive(ms(10))).ToStream().To("out")
	d := startDriver(t, b)
	for i, value := range []string{"aa", "b", "c"} {
		textInput(d, "in").SendRecord(textAt("k", value, 8*i))
	}
	checkRecords(t, "top", textOutput(d, "out"), []string{`k=["aa"]@16`})
}

func ExampleTopValues() {
	b := streams.NewBuilder().UseJSON()
	bids := streams.Source(b, "bids", serde.String, serde.Int64)
	streams.TopValues(bids.GroupByKey(), 2, func(price int64) int64 { return price }).ToStream().To("highest")

	d := drive(b)
	in := streamtest.Input(d, "bids", serde.String, serde.Int64)
	in.Send("vase", 20)
	in.Send("vase", 10)
	in.Send("vase", 30)
	fmt.Println(streamtest.Latest(streamtest.Output(d, "highest", serde.String, serde.String)))
	// Output: map[vase:[30,20]]
}
