// Package metrictest lets tests check the metrics that a component writes.
package metrictest

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/kit/metric"
)

// Expect checks the series that write produces. The keys of want are series with their labels. An
// empty value means that the series must be absent.
func Expect(t testing.TB, write func(*metric.Writer), want map[string]string) {
	t.Helper()
	var text strings.Builder
	write(metric.NewWriter(&text))
	have := Parse(t, text.String())
	for series, value := range want {
		if have[series] != value {
			t.Errorf("%s is %q, want %q", series, have[series], value)
		}
	}
}

// sample matches a line with a metric's name, its optional labels in braces, and its value.
var sample = regexp.MustCompile(`^([a-z_]+)(\{(?:[A-Za-z_]+="(?:[^"\\]|\\.)*",?)*\})? (\S+)$`)

// Parse returns the values of a page in the Prometheus text format, by series. It checks that each
// family's samples directly follow its TYPE line, as the format requires, and that no series is repeated.
func Parse(t testing.TB, text string) map[string]string {
	t.Helper()
	series := make(map[string]string)
	families := make(map[string]bool)
	family := ""
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if name, ok := strings.CutPrefix(line, "# TYPE "); ok {
			family, _, _ = strings.Cut(name, " ")
			if families[family] {
				t.Errorf("family %s appears twice", family)
			}
			families[family] = true
			continue
		}
		if strings.HasPrefix(line, "# HELP ") {
			continue
		}
		m := sample.FindStringSubmatch(line)
		if m == nil {
			t.Errorf("not a sample: %q", line)
			continue
		}
		name := m[1]
		labels := m[2]
		value := m[3]
		isInFamily := name == family || name == family+"_sum" || name == family+"_count" || name == family+"_bucket"
		if !isInFamily {
			t.Errorf("%s follows the TYPE line of %s", name, family)
		}
		if _, ok := series[name+labels]; ok {
			t.Errorf("%s appears twice", name+labels)
		}
		if _, err := strconv.ParseFloat(value, 64); err != nil {
			t.Errorf("%s is not a number in %q", value, line)
		}
		series[name+labels] = value
	}
	return series
}
