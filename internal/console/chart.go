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

// drawChart draws the history of the cluster, or of the topic or group in the parameter name. zone is
// the browser's offset from UTC in minutes.
func drawChart(s *session, r *http.Request) (any, error) {
	metrics, ok := map[string][]metric{
		"records": {produced, consumed},
		"bytes":   {written},
		"lag":     {lag},
	}[r.FormValue("kind")]
	if !ok {
		return nil, invalidf("unknown kind of chart")
	}
	width, _ := strconv.Atoi(r.FormValue("width"))
	zone, _ := strconv.Atoi(r.FormValue("zone"))
	s.history.latest(r.Context())
	times, series := s.history.view(r.FormValue("name"), metrics)
	return renderChart(times, series, min(max(width, 240), 4000), time.FixedZone("", zone*60))
}

func renderChart(times []time.Time, series [][]float32, width int, zone *time.Location) (svg, error) {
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
			if !math.IsNaN(float64(v)) {
				known[j] = &values[j]
				highest = max(highest, float64(v))
			}
		}
		data.Series = append(data.Series, known)
		lines = append(lines, splitAtGaps(data.Times, known, fmt.Sprint("series-", i))...)
	}
	label := chartdraw.Style{ClassName: "axis", FontStyle: chartdraw.FontStyle{FontSize: 9}}
	ticks, hidden := valueTicks(highest), chartdraw.Hidden()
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
	for i, v := range append(slices.Clip(values), nil) {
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
			step = time.Duration(minutes * float64(time.Minute))
		}
	}
	if step >= time.Minute {
		layout = "15:04"
	}
	ticks := []chartdraw.Tick{{Value: float64(from.UnixMilli())}}
	margin := to.Sub(from) * 30 / time.Duration(width) // a label at the edge would shift the plot
	for t := from.Add(margin).Truncate(step).Add(step); t.Before(to); t = t.Add(step) {
		ticks = append(ticks, chartdraw.Tick{Value: float64(t.UnixMilli()), Label: t.In(zone).Format(layout)})
	}
	return append(ticks, chartdraw.Tick{Value: float64(to.UnixMilli())})
}

// valueTicks returns round ticks from zero to at least highest.
func valueTicks(highest float64) (ticks []chartdraw.Tick) {
	highest = max(highest, 4)
	unit := math.Pow(10, math.Floor(math.Log10(highest/4)))
	step := unit
	for _, factor := range []float64{2, 5, 10} {
		if 4*step < highest {
			step = factor * unit
		}
	}
	for value := 0.0; value < highest+step; value += step {
		scaled := value
		prefixes := []string{"", "k", "M", "G", "T", "P", "E"}
		for ; scaled >= 1000 && len(prefixes) > 1; prefixes = prefixes[1:] {
			scaled /= 1000
		}
		ticks = append(ticks, chartdraw.Tick{
			Value: value,
			Label: strconv.FormatFloat(scaled, 'g', 4, 64) + prefixes[0],
		})
	}
	return ticks
}
