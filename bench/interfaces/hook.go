package interfaces

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/bench/subject"
)

const (
	hookSecret  = "whsec_benchmark"
	hookSenders = 32
)

var hookClient = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: hookSenders}}

// receiveWebhooks returns the measurement of a receiver that listens on $ADDRESS. Only its process counts.
func receiveWebhooks(receiver string) func(context.Context, *trial) (measurement, error) {
	return func(ctx context.Context, t *trial) (m measurement, err error) {
		values, err := os.ReadFile(filepath.Join(t.dir, "values"))
		if err != nil {
			return m, err
		}
		bodies := bytes.SplitN(values, []byte("\n"), t.units+1)
		url, err := t.chooseHookURL()
		if err != nil {
			return m, err
		}
		var running services
		defer running.stop()
		if err := running.start(ctx, t, receiver); err != nil {
			return m, err
		}
		if err := running.await(ctx, func() error { return sendWebhook(ctx, url, bodies[0]) }); err != nil {
			return m, err
		}
		return running.measure(func() error {
			return sendWebhooks(ctx, url, t.units, func(i int) []byte { return bodies[i] })
		})
	}
}

// chooseHookURL sets $ADDRESS and $STRIPE_SECRET, and returns the URL of the hook "stripe".
func (t *trial) chooseHookURL() (string, error) {
	ports, err := subject.FreePorts(1)
	if err != nil {
		return "", err
	}
	t.variables = append(t.variables, "ADDRESS=127.0.0.1:"+ports[0], "STRIPE_SECRET="+hookSecret)
	return "http://127.0.0.1:" + ports[0] + "/hooks/stripe", nil
}

func sendWebhooks(ctx context.Context, url string, count int, body func(i int) []byte) error {
	senders, ctx := errgroup.WithContext(ctx)
	senders.SetLimit(hookSenders)
	for i := range count {
		senders.Go(func() error { return sendWebhook(ctx, url, body(i)) })
	}
	return senders.Wait()
}

// sendWebhook signs as Stripe does.
func sendWebhook(ctx context.Context, url string, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	mac, now := hmac.New(sha256.New, []byte(hookSecret)), time.Now().Unix()
	fmt.Fprintf(mac, "%d.%s", now, body)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Stripe-Signature", fmt.Sprintf("t=%d,v1=%x", now, mac.Sum(nil)))
	resp, err := hookClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("POST %s: %s: %.300s", url, resp.Status, answer)
	}
	return err
}
