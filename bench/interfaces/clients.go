package interfaces

import (
	"bytes"
	"context"
	"encoding/json/v2"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file has the clients whose requests depend on the responses, which a short script cannot send.

// scanConsole returns a client that pages through the console's matches for a search or a filter.
func scanConsole(field, text string) func(context.Context, *trial) (int, error) {
	return func(ctx context.Context, t *trial) (found int, err error) {
		query := map[string]any{"name": "t", "from": "end", field: text}
		for {
			var page struct {
				Records   []struct{}
				Remaining map[string]struct{ Start, End int64 }
			}
			if err := post(ctx, t.console+"/api/topic/records", query, &page); err != nil {
				return 0, err
			}
			found += len(page.Records)
			var left int64
			for _, r := range page.Remaining {
				left += r.End - r.Start
			}
			if left == 0 {
				return found, nil
			}
			query["remaining"] = page.Remaining
		}
	}
}

// workOverHTTP returns a client that receives and accepts the jobs of a queue, that many at once.
func workOverHTTP(atOnce int) func(context.Context, *trial) (int, error) {
	type job struct {
		Receipt string `json:"receipt"`
		Action  string `json:"action"`
	}
	return func(ctx context.Context, t *trial) (done int, err error) {
		url := t.rest + "/queues/" + t.out
		for done < t.units {
			var page struct{ Records []job }
			receive := fmt.Sprint(url, "/receive?wait_ms=20000&max_records=", atOnce)
			if err := post(ctx, receive, nil, &page); err != nil {
				return 0, err
			}
			for i := range page.Records {
				page.Records[i].Action = "accept"
			}
			accepted := map[string]any{"acknowledgements": page.Records}
			if err := post(ctx, url+"/acknowledge", accepted, new(any)); err != nil {
				return 0, err
			}
			done += len(page.Records)
		}
		return done, nil
	}
}

func post(ctx context.Context, url string, request, response any) (err error) {
	var body []byte
	if request != nil {
		if body, err = json.Marshal(request); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("X-Moldau-Console", "1")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("POST %s: %s: %.300s", url, resp.Status, body)
	}
	return json.Unmarshal(body, response, json.MatchCaseInsensitiveNames(true))
}

// lookUpTimes asks for the offsets of random records of the file "timed" by their timestamps.
func lookUpTimes(ctx context.Context, t *trial) (int, error) {
	conn, err := t.broker.Endpoint.Connect(ctx, t.broker.Endpoint.Address)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	random := rand.New(rand.NewPCG(1, 1))
	for range t.units {
		offset := random.Int64N(int64(t.records))
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Timestamp = firstTimestamp + offset
		req := kmsg.NewPtrListOffsetsRequest()
		partitions := []kmsg.ListOffsetsRequestTopicPartition{p}
		req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: t.name, Partitions: partitions}}
		resp, err := conn.Do(req)
		if err != nil {
			return 0, err
		}
		if found := resp.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]; found.Offset != offset {
			return 0, fmt.Errorf("found offset %d instead of %d, with error %d", found.Offset, offset, found.ErrorCode)
		}
	}
	return t.units, nil
}

// countPosts returns an endpoint that accepts any request, and answers a GET with the number of POSTs and PUTs
// to its path.
func countPosts() http.HandlerFunc {
	var mu sync.Mutex
	counts := map[string]int{}
	return func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		switch r.Method {
		case http.MethodPost, http.MethodPut:
			counts[r.URL.Path]++
		case http.MethodGet:
			fmt.Fprint(w, counts[r.URL.Path])
		}
	}
}
