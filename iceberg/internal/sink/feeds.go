package sink

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/moldau/moldau/iceberg/internal/rows"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/env"
)

// feedList is safe for concurrent use.
type feedList struct {
	mu struct {
		sync.Mutex
		feeds []*feed
	}
}

func (l *feedList) all() []*feed {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.mu.feeds)
}

func (l *feedList) add(f *feed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.feeds = append(l.mu.feeds, f)
}

func (l *feedList) remove(f *feed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.feeds = slices.DeleteFunc(l.mu.feeds, func(other *feed) bool { return other == f })
}

func (s *sink) addFeed(route connector.IcebergRoute) (*feed, error) {
	declared, err := rows.ParseDeclarations(route.Columns)
	if err != nil {
		return nil, connector.Stopf("correct the flag", "--column for %s: %v", route.Topic, err)
	}
	f := &feed{sink: s, IcebergRoute: route, declared: declared, log: s.runner.Log.With("table", route.Table)}
	s.feeds.add(f)
	return f, nil
}

// followPatterns starts a feed for each topic that matches, until ctx ends. With UntilEnd it looks once.
func (s *sink) followPatterns(ctx context.Context, start func(*feed)) error {
	if len(s.Patterns) == 0 {
		return nil
	}
	kafka, err := s.runner.Kafka(ctx)
	if err != nil {
		return err
	}
	defer kafka.Close()
	topics, err := connector.MatchTopics(ctx, kafka, s.Patterns)
	if err != nil {
		return err
	}
	if s.UntilEnd && len(topics)+len(s.Routes) == 0 {
		return fmt.Errorf("no topic matches %s", strings.Join(s.Patterns, " or "))
	}
	if unused := s.UnusedBy(topics); len(unused) > 0 {
		s.runner.Log.Warn("no topic matches yet; check the spelling", "arguments", strings.Join(unused, " "))
	}
	s.reportTables()
	for {
		if err := s.startNewFeeds(topics, start); err != nil || s.UntilEnd {
			return err
		}
		if err := env.Sleep(ctx, env.RealClock{}, inspectionInterval); err != nil {
			return err
		}
		topics, _ = connector.MatchTopics(ctx, kafka, s.Patterns) // the tables report an outage
	}
}

func (s *sink) startNewFeeds(topics []string, start func(*feed)) error {
	known := s.feeds.all()
	for _, topic := range topics {
		isKnown := slices.ContainsFunc(known, func(f *feed) bool { return f.Topic == topic })
		if isKnown || !connector.IsIcebergTableName(topic) {
			continue
		}
		f, err := s.addFeed(s.Route(topic, "" /* table */, topics))
		if err != nil {
			return err
		}
		f.isMatched = true
		start(f)
	}
	return nil
}
