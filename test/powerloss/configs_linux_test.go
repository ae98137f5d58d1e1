package powerloss

import (
	"context"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
)

// configWorkload is a key that changes all the time: a topic's, or one of all brokers.
type configWorkload struct {
	topic, key   string
	acknowledged int // the last value that was
	attempted    int // the last one that was sent
}

// run raises the value again and again until the broker is gone.
func (s *configWorkload) run(ctx context.Context, w *harness) {
	cl := w.client()
	defer cl.Close()
	admin := kadm.NewClient(cl)
	for ctx.Err() == nil {
		s.attempted++
		value := strconv.Itoa(s.attempted)
		set := []kadm.AlterConfig{{Op: kadm.SetConfig, Name: s.key, Value: &value}}
		var resps kadm.AlterConfigsResponses
		var err error
		if s.topic != "" {
			resps, err = admin.AlterTopicConfigs(ctx, set, s.topic)
		} else {
			resps, err = admin.AlterBrokerConfigs(ctx, set)
		}
		if err != nil || resps[0].Err != nil {
			return // it may hold or not
		}
		s.acknowledged = s.attempted
	}
}

// check sees that the value is the last one that was acknowledged, or one that was sent after it.
func (s *configWorkload) check(w *harness, fail func(string, ...any)) {
	w.t.Helper()
	cl := w.client()
	defer cl.Close()
	admin := kadm.NewClient(cl)
	var resps kadm.ResourceConfigs
	var err error
	if s.topic != "" {
		resps, err = admin.DescribeTopicConfigs(w.t.Context(), s.topic)
	} else {
		resps, err = admin.DescribeBrokerConfigs(w.t.Context())
	}
	if err != nil || resps[0].Err != nil {
		fail("%s of %q: %v %v", s.key, s.topic, err, resps)
	}
	value := 0
	for _, c := range resps[0].Configs {
		if c.Key == s.key && c.Value != nil {
			value, _ = strconv.Atoi(*c.Value)
		}
	}
	if value < s.acknowledged || value > s.attempted {
		fail("%s of %q is %d; %d was acknowledged, and the last that was sent is %d", s.key, s.topic, value, s.acknowledged, s.attempted)
	}
}
