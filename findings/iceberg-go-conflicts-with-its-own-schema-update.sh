#!/usr/bin/env bash
# A transaction of iceberg-go 0.7.0 with two schema updates cannot commit. The second update requires the
# catalog to have the schema that the first has only staged, so the error blames a concurrent writer.
#
# Steps: in one transaction on a new table, add a column twice, each with its own name and update.
#
# Expected: a table with three columns.
# Observed: both updates are accepted, and the commit fails with the error at the end of this file.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog/hadoop"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	ctx := context.Background()
	tables := must(hadoop.NewCatalog("lake", "lake", nil))
	must(0, tables.CreateNamespace(ctx, []string{"shop"}, nil))
	schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.Int64Type{}})
	tx := must(tables.CreateTable(ctx, []string{"shop", "orders"}, schema)).NewTransaction()
	for _, name := range []string{"city", "note"} {
		must(0, tx.UpdateSchema(true, false).AddColumn([]string{name}, iceberg.StringType{}, "", false, nil).Commit())
	}
	_, err := tx.Commit(ctx)
	fmt.Println(err)
}
GO
{ go mod init finding && go get github.com/apache/iceberg-go@v0.7.0 && go build -mod=mod -o finding .; } >build.log 2>&1 ||
  { cat build.log; exit 2; }

mkdir "lake"
./finding | tee observed
diff - observed <<'TEXT'
Requirement failed: current schema id has changed: expected 1, found 0
TEXT
