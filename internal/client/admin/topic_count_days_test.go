package admin

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func TestDaysBeginAtMidnightAcrossAClockChange(t *testing.T) {
	zone, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	day := func(n int) time.Time { return time.Date(2025, 10, n, 0, 0, 0, 0, zone) }
	times := stepTimes(day(23).Add(time.Hour), day(28), 24*time.Hour, false)
	for i := range 6 {
		if len(times) != 6 || !times[i].Equal(day(23+i)) {
			t.Fatalf("the steps begin at %v", times)
		}
	}
}
