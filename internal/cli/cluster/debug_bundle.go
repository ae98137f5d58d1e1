package cluster

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/admin/bundle"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/redact"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	// attachmentBytesMax is how much of the end of an attached file goes into a bundle.
	attachmentBytesMax = 32 << 20
	defaultHTTPPort    = "9644"
)

// bundleOptions are the flags of `debug bundle`.
type bundleOptions struct {
	path        string
	duration    time.Duration
	httpURLs    []string
	attachments []string
}

func newDebugBundle(c *command.CLI) *cobra.Command {
	var o bundleOptions
	cmd := &cobra.Command{
		Use:   "bundle",
		Short: "Collect the logs, configs, metrics and profiles of all nodes for a bug report",
		Long: `Write a zip file with the state of the cluster and with the recent log, config, metrics and
profiles of every node, including dedicated controllers. This needs the ALTER permission on the
cluster. One broker that responds is enough, even without a quorum, because it asks the others.

The bundle has no records, passwords, keys or tokens, and nothing of the environment. It does name
hosts, topics, groups and users.

What cannot be collected within --duration plus --timeout is listed and left out. A node that
has stopped has no log to ask for: add its file with --attach. If no broker responds, as while all
wait for their quorum, name their HTTP ports with --http; by default, port 9644 of the bootstrap
hosts is tried. The exit code is 1 if no node responds.`,
		Example: `  moldau debug bundle
  moldau debug bundle --attach node3.log --file incident.zip
  moldau debug bundle --http http://node1:9644,http://node2:9644 --duration 0
  kubectl exec moldau-0 -- moldau debug bundle --file - > incident.zip`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if limit := wire.CPUProfile.DurationMax(); o.duration < 0 || o.duration > limit {
				return command.Usagef("--duration must be from 0 to %s", limit)
			}
			if o.path == "-" && command.IsTerminal(c.Stdout) {
				return command.Usagef("a bundle is binary; redirect the standard output, or name a file")
			}
			o.path = cmp.Or(o.path, timestampedName(c, "bundle", ".zip"))
			return runDebugBundle(cmd.Context(), c, o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.path, "file", "", "file to create, or - for standard output (default: one named by the time)")
	f.DurationVar(&o.duration, "duration", 10*time.Second, "length of the CPU and mutex profiles; 0 for none")
	f.StringSliceVar(&o.httpURLs, "http", nil, "`URLs` of the HTTP ports of nodes that no broker reaches")
	f.StringArrayVar(&o.attachments, "attach", nil, "text `file` to add, with secrets removed (repeatable)")
	return cmd
}

func runDebugBundle(ctx context.Context, c *command.CLI, o bundleOptions) error {
	t, err := c.Target()
	if err != nil {
		return err
	}
	// The scrubber removes these values from the bundle: those of the environment variables that
	// look like secrets, and the credentials of this command.
	secrets := append(redact.SecretVariables(c.Env), t.Login.Password, t.Login.Token)
	contents := bundle.Options{
		Recording: o.duration,
		Timeout:   c.Timeout,
		Scrubber:  redact.NewScrubber(secrets),
		Version:   command.ReadVersion(c.Version).Version,
	}
	for _, path := range o.attachments {
		text, err := readAttachment(path)
		if err != nil {
			return err
		}
		contents.Attachments = append(contents.Attachments, bundle.Attachment{Name: filepath.Base(path), Text: text})
	}
	var sources []admin.HTTPSource
	for _, url := range o.httpURLs {
		source, err := httpSource(c, url)
		if err != nil {
			return err
		}
		sources = append(sources, source)
	}
	var manifest bundle.Manifest
	err = writeNewFile(c, o.path, func(w io.Writer) (err error) {
		manifest, err = collectBundle(ctx, c, w, t, sources, contents)
		return err
	})
	if err != nil {
		return err
	}
	return reportBundle(c, o.path, manifest)
}

// collectBundle finds the nodes and writes their bundle to w.
func collectBundle(
	ctx context.Context, c *command.CLI, w io.Writer, t command.Target, sources []admin.HTTPSource,
	contents bundle.Options,
) (bundle.Manifest, error) {
	status := c.NewThrottledProgress()
	defer status.Clear()
	cl, err := c.ConnectQuietly(ctx)
	if err == nil {
		defer cl.Close()
		contents.Client = cl.Admin
		contents.Nodes, err = cl.Admin.FindNodes(ctx)
	}
	contents.Unreachable = err
	if contents.Client == nil && len(sources) == 0 {
		sources = usualHTTPSources(t)
	}
	contents.Nodes = addHTTPNodes(ctx, contents.Nodes, sources)
	if len(contents.Nodes) == 0 {
		return bundle.Manifest{}, err
	}
	fmt.Fprintf(c.Stderr, "collecting from %s, for at most %s\n",
		humanize.Plural(int64(len(contents.Nodes)), "node"), contents.Recording+contents.Timeout)
	contents.OnProgress = func(done, total int) {
		status.Show(func() string { return fmt.Sprintf("%d of %d files", done, total) })
	}
	return bundle.Write(ctx, w, contents)
}

// usualHTTPSources returns the default HTTP port of each bootstrap host. Another program may listen there,
// so it gets no password.
func usualHTTPSources(t command.Target) (sources []admin.HTTPSource) {
	scheme := "http://"
	if t.Dialer.TLS != nil {
		scheme = "https://"
	}
	var urls []string
	for _, address := range t.Addresses {
		host, _, _ := net.SplitHostPort(address) // it has been validated
		urls = append(urls, scheme+net.JoinHostPort(host, defaultHTTPPort))
	}
	slices.Sort(urls)
	for _, url := range slices.Compact(urls) {
		sources = append(sources, httpSourceWithoutLogin(t, url))
	}
	return sources
}

// addHTTPNodes adds the nodes at sources. If nodes has one of them already, that entry is replaced
// only if it holds an error. A node whose ID is unknown, and therefore negative, is always added.
func addHTTPNodes(ctx context.Context, nodes []admin.Node, sources []admin.HTTPSource) []admin.Node {
	found := make([]admin.Node, len(sources))
	var wg sync.WaitGroup
	for i, source := range sources {
		wg.Go(func() { found[i] = admin.DescribeNode(ctx, source) })
	}
	wg.Wait()
	for i, node := range found {
		if node.Err != nil {
			node.Err = fmt.Errorf("%s: %w", sources[i], node.Err)
		}
		switch listed := slices.IndexFunc(nodes, func(n admin.Node) bool { return n.ID == node.ID }); {
		case listed < 0 || node.ID < 0:
			nodes = append(nodes, node)
		case nodes[listed].Err != nil:
			nodes[listed] = node
		}
	}
	return nodes
}

// readAttachment returns the whole lines in the last attachmentBytesMax of a text file or a pipe.
func readAttachment(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	_, _ = f.Seek(-attachmentBytesMax-1, io.SeekEnd) // only saves time; it fails for a short file or a pipe
	text, err := readLastLines(f, attachmentBytesMax)
	if err != nil {
		return "", err
	}
	// A crash can leave zeros at the end of a text file.
	isBinary := strings.Contains(strings.TrimRight(text, "\x00"), "\x00")
	if isBinary {
		return "", command.Usagef("--attach %s: the file is not text, so secrets could not be removed from it", path)
	}
	return text, nil
}

// readLastLines returns the whole lines in the last bytesMax of r. It holds about twice that at most.
func readLastLines(r io.Reader, bytesMax int) (string, error) {
	var tail []byte
	for {
		chunk, err := io.ReadAll(io.LimitReader(r, int64(bytesMax)))
		if err != nil {
			return "", err
		}
		tail = append(tail, chunk...)
		tail = tail[max(len(tail)-bytesMax-1, 0):] // one more byte tells whether the first line is whole
		if len(chunk) < bytesMax {
			break
		}
	}
	if len(tail) > bytesMax {
		_, tail, _ = bytes.Cut(tail, []byte("\n"))
	}
	return string(tail), nil
}

func reportBundle(c *command.CLI, path string, m bundle.Manifest) error {
	write := func(w io.Writer) {
		for _, missing := range m.Missing {
			fmt.Fprintf(w, "missing %s: %s\n", missing.Name, missing.Reason)
		}
		fmt.Fprintf(w, "wrote %s with %s from %s\n",
			path, humanize.Plural(int64(len(m.Files)), "file"), humanize.Plural(int64(len(m.Nodes)), "node"))
	}
	result := struct {
		File string `json:"file"`
		bundle.Manifest
	}{path, m}
	if path == "-" {
		write(c.Stderr)
	} else if err := c.Print(result, write); err != nil {
		return err
	}
	// The command fails unless the bundle has the log of at least one node.
	if slices.ContainsFunc(m.Files, func(name string) bool { return strings.HasSuffix(name, "/recent.log") }) {
		return nil
	}
	return &admin.Error{
		Message: "no node has sent its log",
		Hint: "connect as an administrator; for nodes that are starting, name their HTTP ports with --http; " +
			"for stopped ones, add their logs with --attach",
	}
}
