#!/usr/bin/env bash
# MinIO RELEASE.2025-01-20 rejects a valid PutObject of its root user with 403 AccessDenied while
# another client deletes a different object of the same folder.
#
# In S3, keys that share a prefix are independent. Clients do not retry a 403, so the write fails
# with a message that points to the bucket policy. The failure appears only when deletions can leave
# the folder empty. Moldau's object store therefore repeats a denied write a few times.
#
# Steps: three clients each write and delete their own keys below one prefix, 500 times. The control
# does the same while one more object keeps the folder from becoming empty. Observed:
#
#   folder never empty: no errors
#   folder sometimes empty: PutObject 403 AccessDenied
#
# Needs Go and micromamba. The race may not occur on a single core. Exits with 1 if the output differs.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[ -z "$server" ] || { kill "$server"; wait "$server" || true; }; rm -rf "$dir"' EXIT
cd "$dir"

cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

func main() {
	ctx := context.Background()
	client, err := minio.New(os.Args[1], &minio.Options{Creds: credentials.NewStaticV4("example", "example-secret", ""), Region: "us-east-1"})
	if err != nil {
		log.Fatal(err)
	}
	for attempt := 0; client.MakeBucket(ctx, "bucket", minio.MakeBucketOptions{}) != nil; attempt++ {
		if time.Sleep(time.Second); attempt == 30 {
			log.Fatal("MinIO did not start")
		}
	}
	put := func(key string) error {
		_, err := client.PutObject(ctx, "bucket", key, strings.NewReader("x"), 1, minio.PutObjectOptions{})
		return err
	}
	if err := put("never/a/b/folder/permanent"); err != nil {
		log.Fatal(err)
	}
	for _, name := range []string{"never", "sometimes"} {
		var mu sync.Mutex
		failures := map[string]bool{}
		record := func(operation string, err error) {
			if response := minio.ToErrorResponse(err); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failures[fmt.Sprint(operation, " ", response.StatusCode, " ", response.Code)] = true
			}
		}
		var group sync.WaitGroup
		for worker := range 3 {
			group.Go(func() {
				for i := range 500 {
					key := fmt.Sprintf("%s/a/b/folder/%d-%d", name, worker, i)
					record("PutObject", put(key))
					record("DeleteObject", client.RemoveObject(ctx, "bucket", key, minio.RemoveObjectOptions{}))
				}
			})
		}
		group.Wait()
		if len(failures) == 0 {
			failures["no errors"] = true
		}
		fmt.Printf("folder %s empty: %s\n", name, strings.Join(slices.Sorted(maps.Keys(failures)), ", "))
	}
}
GO
go mod init example >/dev/null 2>&1
go get github.com/minio/minio-go/v7@v7.4.1 >/dev/null 2>&1
go mod tidy >/dev/null 2>&1
go build -o client .
micromamba create -q -y -p "$dir/env" -c conda-forge minio-server=2025.01.20 >/dev/null

address=127.0.0.1:$((20000 + RANDOM % 10000))
HOME=$dir MINIO_ROOT_USER=example MINIO_ROOT_PASSWORD=example-secret MINIO_BROWSER=off MINIO_UPDATE=off \
  env/bin/minio server --quiet --address "$address" data >server.log 2>&1 &
server=$!
./client "$address" | tee observed
diff observed - <<'TEXT'
folder never empty: no errors
folder sometimes empty: PutObject 403 AccessDenied
TEXT
