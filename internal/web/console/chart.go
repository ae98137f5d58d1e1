package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/go-analyze/charts/chartdraw"
)

// svg is an API response that is an image. It has classes instead of styles, and no untrusted text.
type svg []byte

// chartData accompanies a chart in its metadata element, for the legend and the tooltip.
type chartData struct {
	Left   int          `json:"left"` // of the plot area, in pixels
	Right  int          `json:"right"`
	From   int64        `json:"from"` // Unix milliseconds at Left
	To     int64        `json:"to"`
	Times  []int64      `json:"times"`
	Series [][]*float32 `json:"series"`
}

const chartHeight = 190

// chartKind is what a chart shows.
type chartKind struct {
	metrics []metric
	scale   scale
}

// scale has the unit of an axis label for each power of base, such as "", "k" and "M" for 1000.
type scale struct {
	base  float64
	units []string
}

// findChartKind returns the chart with the given name. Its metrics are quantities that the session
// samples: records produced and consumed, bytes written to logs, and a broker's traffic.
func findChartKind(name string) (chartKind, bool) {
	counts := scale{base: 1000, units: []string{"", "k", "M", "G", "T", "P", "E"}}
	sizes := scale{base: 1024, units: []string{" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"}}
	times := scale{base: 1000, units: []string{" ms", " s"}}
	kind, ok := map[string]chartKind{
		"records":     {[]metric{produced, consumed}, counts},
		"bytes":       {[]metric{written}, sizes},
		"lag":         {[]metric{lag}, counts},
		"network":     {[]metric{received, sent}, sizes},
		"latency":     {[]metric{produceTime, fetchTime}, times},
		"connections": {[]metric{connections}, counts},
	}[name]
	return kind, ok
}

// drawChart draws the history of the cluster, or of the topic, group or broker in the parameter name. zone
// is the browser's offset from UTC in minutes. The parameter minutes, if present, limits the time range.
func drawChart(s *session, r *http.Request) (any, error) {
	kind, ok := findChartKind(r.FormValue("kind"))
	if !ok {
		return nil, invalidf("unknown kind of chart")
	}
	name := r.FormValue("name")
	// An empty name selects the total over the cluster, which the metrics of brokers lack.
	if name == "" && kind.metrics[0].isByBroker() {
		return nil, invalidf("this kind of chart needs a broker")
	}
	width, _ := strconv.Atoi(r.FormValue("width"))
	zone, _ := strconv.Atoi(r.FormValue("zone"))
	latest := s.history.latest(r.Context()) // waits briefly for the first sample
	times, series := s.history.view(name, kind.metrics)
	if minutes, err := strconv.ParseUint(r.FormValue("minutes"), 10, 16); err == nil {
		times, series = samplesSince(time.Now().Add(-time.Duration(minutes)*time.Minute), times, series)
	}
	const widthMin, widthMax = 240, 4000 // in pixels
	width = min(max(width, widthMin), widthMax)
	image, err := renderChart(times, series, kind.scale, width, time.FixedZone("", zone*60))
	if kind.metrics[0] == lag && latest.isLowerBound(name) {
		image = bytes.Replace(image, []byte("<metadata>"), []byte(`<metadata class="lower-bound">`), 1)
	}
	return image, err
}

// samplesSince drops the samples before start. It changes the elements of series.
func samplesSince(start time.Time, times []time.Time, series [][]float32) ([]time.Time, [][]float32) {
	first, _ := slices.BinarySearchFunc(times, start, time.Time.Compare)
	for i := range series {
		series[i] = series[i][first:]
	}
	return times[first:], series
}

func renderChart(times []time.Time, series [][]float32, axis scale, width int, zone *time.Location) (svg, error) {
	to := time.Now()
	from := to.Add(-time.Minute)
	if len(times) > 0 {
		to = times[len(times)-1]
		from = to.Add(-max(to.Sub(times[0]), time.Minute))
	}
	data := chartData{From: from.UnixMilli(), To: to.UnixMilli(), Times: []int64{}}
	for _, t := range times {
		data.Times = append(data.Times, t.UnixMilli())
	}
	var lines []chartdraw.Series
	highest := 0.0
	for i, values := range series {
		known := make([]*float32, len(values))
		for j, v := range values {
			if !math.IsNaN(float64(v)) { // NaN marks an unknown value
				known[j] = &values[j]
				highest = max(highest, float64(v))
			}
		}
		data.Series = append(data.Series, known)
		lines = append(lines, splitAtGaps(data.Times, known, fmt.Sprint("series-", i))...)
	}
	label := chartdraw.Style{ClassName: "axis", FontStyle: chartdraw.FontStyle{FontSize: 9}}
	ticks := axis.ticks(highest)
	hidden := chartdraw.Hidden()
	for _, tick := range ticks { // the library's own grid lines have inline styles
		lines = slices.Insert(lines, 0, chartdraw.Series(chartdraw.ContinuousSeries{
			Style:   chartdraw.Style{ClassName: "grid"},
			XValues: []float64{float64(data.From), float64(data.To)},
			YValues: []float64{tick.Value, tick.Value},
		}))
	}
	chart := chartdraw.Chart{
		Width:  width,
		Height: chartHeight,
		Series: lines,
		Background: chartdraw.Style{
			ClassName: "blank",
			Padding:   chartdraw.Box{Top: 10, Left: 6, Right: 4, Bottom: 4, IsSet: true},
		},
		Canvas: chartdraw.Style{ClassName: "blank"},
		XAxis: chartdraw.XAxis{
			Style:          label,
			Ticks:          timeTicks(from, to, width, zone),
			GridMajorStyle: hidden,
			GridMinorStyle: hidden,
		},
		YAxis: chartdraw.YAxis{
			Style:          label,
			Ticks:          ticks,
			GridMajorStyle: hidden,
			GridMinorStyle: hidden,
			Zero:           chartdraw.GridLine{Style: hidden},
		},

		YAxisSecondary: chartdraw.HideYAxis(),
		// This element draws nothing. It only learns where the library has put the plot area.
		Elements: []chartdraw.Renderable{func(_ chartdraw.Renderer, plot chartdraw.Box, _ chartdraw.Style) {
			data.Left, data.Right = plot.Left, plot.Right
		}},
	}
	var image bytes.Buffer
	if err := chart.Render(chartdraw.SVG, &image); err != nil {
		return nil, fmt.Errorf("cannot draw the chart: %w", err)
	}
	metadata, err := json.Marshal(data)
	return fmt.Appendf(bytes.TrimSuffix(image.Bytes(), []byte("</svg>")), "<metadata>%s</metadata></svg>",
		metadata), err
}

// splitAtGaps returns one line for each run of two or more known values.
func splitAtGaps(times []int64, values []*float32, class string) (lines []chartdraw.Series) {
	style := chartdraw.Style{
		ClassName:   class,
		StrokeWidth: 2,
		StrokeColor: chartdraw.ColorBlack,
		FillColor:   chartdraw.ColorBlack,
	}
	line := chartdraw.ContinuousSeries{Style: style}
	for i, v := range append(slices.Clip(values), nil) { // the final nil ends the last line
		if v != nil {
			line.XValues = append(line.XValues, float64(times[i]))
			line.YValues = append(line.YValues, float64(*v))
			continue
		}
		if len(line.XValues) > 1 {
			lines = append(lines, line)
		}
		line = chartdraw.ContinuousSeries{Style: style}
	}
	return lines
}

// timeTicks returns ticks at round times, and unlabeled ones at both ends, which set the range.
func timeTicks(from, to time.Time, width int, zone *time.Location) []chartdraw.Tick {
	step, layout := 15*time.Second, time.TimeOnly
	for _, minutes := range []float64{0.5, 1, 2, 5, 10, 15, 30, 60, 120, 360} {
		if int(to.Sub(from)/step) > width/110 { // a label needs about 110 pixels
			// The labels are still too dense, so the next larger step is tried.
			step = time.Duration(minutes * float64(time.Minute))
		}
	}
	if step >= time.Minute {
		layout = "15:04"
	}
	ticks := []chartdraw.Tick{{Value: float64(from.UnixMilli())}}
	// The first 30 pixels get no label, because one at the edge would shift the plot.
	margin := to.Sub(from) * 30 / time.Duration(width)
	_, offsetSeconds := from.In(zone).Zone()
	offset := time.Duration(offsetSeconds) * time.Second // Truncate rounds in UTC
	first := from.Add(margin + offset).Truncate(step).Add(step - offset)
	for t := first; t.Before(to); t = t.Add(step) {
		ticks = append(ticks, chartdraw.Tick{Value: float64(t.UnixMilli()), Label: t.In(zone).Format(layout)})
	}
	return append(ticks, chartdraw.Tick{Value: float64(to.UnixMilli())})
}

// ticks returns round ticks from zero to at least highest, all in the same unit.
func (s scale) ticks(highest float64) (ticks []chartdraw.Tick) {
	const intervals = 4
	// Even a chart of zeros gets an axis, with steps of 1.
	highest = max(highest, intervals)
	exponent := min(int(math.Log(highest)/math.Log(s.base)), len(s.units)-1)
	unit := math.Pow(s.base, float64(exponent))
	highest /= unit
	// The step is 1, 2, 5 or 10 times a power of ten: the smallest with which the intervals reach
	// highest.
	magnitude := math.Pow(10, math.Floor(math.Log10(highest/intervals)))
	step := magnitude
	for _, factor := range []float64{2, 5, 10} {
		if intervals*step < highest {
			step = factor * magnitude
		}
	}
	ticks = []chartdraw.Tick{{Label: "0"}}
	for i := range int(math.Ceil(highest / step)) {
		value := float64(i+1) * step
		label := strconv.FormatFloat(value, 'g', 4, 64) + s.units[exponent]
		ticks = append(ticks, chartdraw.Tick{Value: value * unit, Label: label})
	}
	return ticks
}
