package interfaces

import (
	"context"
	_ "embed"
	"fmt"
	"net/url"
	"os/exec"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

//go:embed peers.py
var pythonPeers []byte

// peers are the servers that all fixtures share. Each is started when a workload first needs it.
type peers struct {
	kafka       *subject.Subject
	postgres    *subject.Process
	postgresURL string
	postmaster  int // its process ID

	hasTriedKafka, hasTriedPostgres bool
}

func (p *peers) stop() {
	if p.kafka != nil {
		p.kafka.Stop()
	}
	if p.postgres != nil {
		p.postgres.Stop()
	}
}

// startKafka reports whether Apache Kafka is running.
func (b *benchmark) startKafka(ctx context.Context) bool {
	if !b.peers.hasTriedKafka {
		b.peers.hasTriedKafka = true
		kafka, err := subject.Start(ctx, "kafka", subject.Options{Heap: "1g"}, b.dir)
		if err != nil {
			fmt.Fprintln(b.progress, "Apache Kafka is missing:", err)
			return false
		}
		b.peers.kafka = kafka
	}
	return b.peers.kafka != nil
}

// startPostgres reports whether PostgreSQL is running.
func (b *benchmark) startPostgres(ctx context.Context) bool {
	p := &b.peers
	if !p.hasTriedPostgres {
		p.hasTriedPostgres = true
		var err error
		// A vacuum would count for whichever side is running when it ends.
		p.postgres, p.postgresURL, err = subject.StartPostgres(b.dir, b.progress, "autovacuum=off")
		if err == nil {
			p.postmaster, err = p.queryNumber(ctx, "SELECT pg_read_file('postmaster.pid')")
		}
		if err != nil {
			fmt.Fprintln(b.progress, "PostgreSQL is missing:", err)
		}
	}
	return p.postmaster != 0
}

// databaseURL returns the URL of another database of the server.
func (p *peers) databaseURL(name string) string {
	u, _ := url.Parse(p.postgresURL) // psql has used it
	u.Path = name
	return u.String()
}

func (p *peers) queryNumber(ctx context.Context, query string) (n int, err error) {
	out, err := exec.CommandContext(ctx, "psql", p.postgresURL, "-Atc", query).Output()
	if err == nil {
		_, err = fmt.Sscan(string(out), &n)
	}
	return n, err
}

// postgresSessionsCPU returns the CPU time of PostgreSQL's sessions that have ended.
func (p *peers) postgresSessionsCPU() (time.Duration, error) {
	time.Sleep(200 * time.Millisecond) // a session ends a little after its client
	return subject.ChildrenCPUTime(p.postmaster)
}
