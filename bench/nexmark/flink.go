package nexmark

import (
	"context"
	"embed"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"text/template"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/examples/nexmark"
)

// flinkWarmups is the number of runs of a query before the measured ones.
const flinkWarmups = 2

//go:embed flink
var flinkFiles embed.FS

func flinkQueryFile(q nexmark.Query) string { return "flink/" + q.Name + ".sql" }

func hasFlinkQuery(q nexmark.Query) bool {
	_, err := fs.Stat(flinkFiles, flinkQueryFile(q))
	return err == nil
}

func (b *bench) installFlink(ctx context.Context) error {
	if err := os.CopyFS(b.dir, flinkFiles); err != nil {
		return err
	}
	_, err := b.runTool(ctx, "mvn", "-q", "-f", "flink", "dependency:copy-dependencies", "-DoutputDirectory=jars")
	if err != nil {
		return err
	}
	_, err = b.runTool(ctx, "javac", "-cp", "flink/jars/*", "flink/RunScripts.java")
	return err
}

// flink is a JVM that runs RunScripts.java.
type flink struct {
	*subject.Process
	bench   *bench
	scripts io.Writer
	results io.Reader
}

func (b *bench) measureFlink(ctx context.Context, q nexmark.Query) (measurement, error) {
	f, err := b.startFlink(ctx)
	if err != nil {
		return measurement{}, err
	}
	defer f.Kill()
	for range flinkWarmups {
		m, err := b.measure(ctx, q, f.runJob)
		if err != nil {
			return m, err
		}
		fmt.Fprintf(b.progress, "%s, flink, warming up: %.1f CPU seconds per million events\n", q.Name, m.JobCPU)
	}
	measure := func(ctx context.Context, q nexmark.Query) (measurement, error) { return b.measure(ctx, q, f.runJob) }
	medians, err := b.measureMedians(ctx, q, contender{system: flinkName, measure: measure})
	if err != nil {
		return measurement{}, err
	}
	return medians[0], nil
}

func (b *bench) startFlink(ctx context.Context) (_ *flink, err error) {
	// The parallel collector needs the least CPU. The compiler's threads must not end, so that their CPU
	// time can be subtracted.
	java := exec.CommandContext(ctx, "java", "-Xmx"+b.flags.Heap, "-XX:+UseParallelGC",
		"-XX:-UseDynamicNumberOfCompilerThreads", "-Duser.timezone=UTC", "-Djava.io.tmpdir="+b.dir,
		"-cp", "flink:flink/jars/*", "RunScripts")
	java.Dir = b.dir
	java.Stderr = b.progress
	f := &flink{bench: b}
	if f.scripts, err = java.StdinPipe(); err != nil {
		return nil, err
	}
	if f.results, err = java.StdoutPipe(); err != nil {
		return nil, err
	}
	f.Process, err = subject.Run(java)
	return f, err
}

// runJob is the jobRunner of Flink.
func (f *flink) runJob(_ context.Context, q nexmark.Query, id string) (u jobUsage, err error) {
	templates, err := template.ParseFS(flinkFiles, flinkQueryFile(q), "flink/tables.sql")
	if err != nil {
		return u, err
	}
	var script strings.Builder
	if err := templates.Execute(&script, map[string]string{"Broker": f.bench.broker.Address, "ID": id}); err != nil {
		return u, err
	}
	fmt.Fprintln(f.scripts, strings.ReplaceAll(script.String(), "\n", " "))
	if _, err := fmt.Fscanln(f.results, &u.cpu); err != nil {
		return u, fmt.Errorf("the job has reported no CPU time: %w", err)
	}
	if u.peakBytes, err = f.MemoryPeak(); err != nil {
		return u, err
	}
	u.anonymousBytes, err = f.AnonymousMemory()
	return u, err
}
