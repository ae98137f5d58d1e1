package groups

import (
	"strings"
	"testing"
)

func TestTargets(t *testing.T) {
	r := &result{Reps: 1, Subjects: []string{"moldau", "kafka"}}
	add := func(metric string, target, moldau, kafka float64) {
		x := &row{Metric: metric, Target: target}
		x.Add("moldau", moldau)
		x.Add("kafka", kafka)
		r.Rows = append(r.Rows, x)
	}
	add("fast", targetRatio, 1, 4)
	add("without a bar", 0, 4, 1)
	add("without Kafka", targetRatio, 3, 0)
	if r.Failed() {
		t.Error("reported a failure although all targets are met")
	}
	add("slow", targetRatio, 3, 4)
	if !r.Failed() {
		t.Error("a missed target was not reported")
	}
	var table strings.Builder
	if err := r.WriteTable(&table); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"0.25      PASS ≤ 0.5", "0.75      FAIL ≤ 0.5"} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("the table lacks %q:\n%s", want, &table)
		}
	}
}
