package nexmark

import (
	"context"
	_ "embed"
	"fmt"
	"os"

	"github.com/moldau/moldau/examples/nexmark"
)

const duckDBPackage = "duckdb-cli==2.0.1"

// The files that DuckDB reads.
const (
	eventsFile  = "events.json" // answers.sql has this name too
	outputFile  = "output.tsv"
	answersFile = "answers.db"
)

//go:embed answers.sql
var answersSQL string

func (b *bench) installDuckDB(ctx context.Context) error {
	if _, err := b.runTool(ctx, "python3", "-m", "venv", "venv"); err != nil {
		return err
	}
	_, err := b.runTool(ctx, b.path("venv/bin/pip"), "install", duckDBPackage)
	return err
}

// runSQL returns the rows of the statements, with their columns separated by spaces.
func (b *bench) runSQL(ctx context.Context, sql string) (string, error) {
	return b.runTool(ctx, b.path("venv/bin/duckdb"), answersFile, "-bail", "-list", "-noheader", "-separator", " ",
		"-c", sql)
}

func (b *bench) loadAnswers(ctx context.Context) error {
	if err := os.RemoveAll(b.path(answersFile)); err != nil {
		return err
	}
	if _, err := b.runSQL(ctx, answersSQL); err != nil {
		return err
	}
	return os.Remove(b.path(eventsFile))
}

// compareSQL needs the answer, the records that count, and a query that puts them in the answer's form.
const compareSQL = `
	create temp table want as %s;
	create temp view records as from read_csv('` + outputFile + `', delim = '\t', quote = '', escape = '',
		header = false, auto_detect = false, columns = {"offset": 'bigint', "key": 'text', "value": 'text'});
	set variable shape = (select json_group_object(column_name, column_type) from (describe want));
	create temp view output as select unnest(from_json(value, getvariable('shape'))) from (%s) where value is not null;
	create temp table got as %s;
	select
		(select count(*) from want),
		(select count(*) from (from want except all from got)),
		(select count(*) from (from got except all from want));`

// checkOutput returns the number of rows that the current run has computed, or an error if they are wrong.
func (b *bench) checkOutput(ctx context.Context, system string, q nexmark.Query) (rows int, _ error) {
	if err := b.saveOutput(ctx); err != nil {
		return 0, fmt.Errorf("read the output: %w", err)
	}
	want := "from " + q.Name
	if system == flinkName && q.Name == "q19" { // it has a row for each rank
		want = "select unnest(Top, recursive := true) from q19"
	}
	records := "from records"
	if q.IsTable {
		records = `select arg_max_null(value, "offset") as value from records group by key`
	}
	got := "from output"
	if q.UsesProcessingTime() { // only the totals are the same in each run
		got = "select ID, sum(Bids) from output group by ID"
	}
	out, err := b.runSQL(ctx, fmt.Sprintf(compareSQL, want, records, got))
	if err != nil {
		return 0, err
	}
	var missing, extra int
	if _, err := fmt.Sscan(out, &rows, &missing, &extra); err != nil {
		return 0, fmt.Errorf("DuckDB printed %q: %w", out, err)
	}
	if rows == 0 || missing > 0 || extra > 0 {
		return 0, fmt.Errorf("the output lacks %d of DuckDB's %d rows, and has %d others", missing, rows, extra)
	}
	return rows, nil
}
