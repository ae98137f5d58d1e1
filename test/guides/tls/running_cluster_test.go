//go:build unix

package tls

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/freeport"
	"github.com/moldau/moldau/test/support/subject"
)

// TestSecureARunningCluster starts three nodes as docs/operate/cluster/README.md says, and follows
// docs/secure/running-cluster.md while two applications run. It then undoes every step.
func TestSecureARunningCluster(t *testing.T) {
	subject.SkipIfExternal(t)
	for name, hasControllerListener := range map[string]bool{"controller listener": true, "one listener": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startPlainCluster(t, hasControllerListener)
			c.mustRun("moldau topic create orders -p 6 -b node1:9092")
			apps := startApplications(t, c.plainClient)
			for _, b := range readBlocks(t, "secure/running-cluster.md") {
				c.follow(b, apps)
			}
			c.expectOnlyTLS()
			c.expectACLsEnforced()

			for _, keys := range c.files { // as the guide says about undoing step 1
				keys["authorizer.class.name"] = cmp.Or(keys["authorizer.class.name"], "none")
			}
			c.undoRestart() // step 5
			c.mustRun("moldau acl delete --topic orders --group billing --transactional-id shop --cluster --yes")
			c.undoRestart()
			apps.restart(c.plainClient)
			c.undoRestart()
			c.exports = "export MOLDAU_BOOTSTRAP=node1:9092,node2:9092,node3:9092\n"
			c.undoRestart() // step 1
			apps.finish()
		})
	}
}

// lowSpace matches the warning that depends on the machine's disk.
var lowSpace = regexp.MustCompile(`.*low on space.*\n`)

// block is a block of code in a guide.
type block struct{ language, text string }

func readBlocks(t *testing.T, page string) (blocks []block) {
	guide, err := os.ReadFile("../../../docs/" + page)
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```\n").FindAllStringSubmatch(string(guide), -1) {
		blocks = append(blocks, block{language: match[1], text: match[2]})
	}
	return blocks
}

// The guides use the ports from 9092 to 9096 on each host. The test puts the HTTP listener after them.
const (
	firstPort = 9092
	httpPort  = 9097
)

// guideCluster has three nodes, with free ports and a temporary directory in place of those of the guides.
type guideCluster struct {
	t                     *testing.T
	dir                   string
	localize              *strings.Replacer
	hasControllerListener bool
	nodes                 []*guideNode
	files                 []map[string]string // the keys of node 1 after each rolling restart
	exports               string              // the lines that set the variables of the reader's shell
	output                string              // of the last commands
}

type guideNode struct {
	id      int
	process *process.Process
	log     process.Output
}

func startPlainCluster(t *testing.T, hasControllerListener bool) *guideCluster {
	c := &guideCluster{t: t, dir: t.TempDir(), hasControllerListener: hasControllerListener}
	replacements := []string{"/etc/moldau", c.dir + "/etc", "/var/lib/moldau", c.dir + "/data"}
	for id := 1; id <= 3; id++ {
		ports, err := freeport.Reserve(httpPort - firstPort + 1)
		c.check(err)
		for i, port := range ports {
			inGuide := fmt.Sprintf("node%d:%d", id, firstPort+i)
			replacements = append(replacements, inGuide, fmt.Sprint("127.0.0.1:", port))
		}
		c.nodes = append(c.nodes, &guideNode{id: id})
	}
	c.localize = strings.NewReplacer(replacements...)
	c.check(os.Symlink(subject.NewCommand(t, t.Context()).Path, filepath.Join(c.dir, "moldau")))
	c.exports = "export MOLDAU_BOOTSTRAP=node1:9092,node2:9092,node3:9092\n"

	c.files = []map[string]string{{"moldau.http.listener": fmt.Sprint("node1:", httpPort)}}
	c.setKeys(readBlocks(t, "operate/cluster/README.md")[0].text)
	for _, n := range c.nodes {
		c.start(n)
		t.Cleanup(func() {
			n.process.Kill()
			if t.Failed() {
				t.Logf("log of node %d:\n%s", n.id, n.log.Tail())
			}
		})
	}
	c.awaitHealth()
	return c
}

func (c *guideCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// plantedKey is set by an anonymous client while the cluster is open.
const plantedKey = "listener.name.internal.ssl.client.auth"

// follow does what the guide says about one block.
func (c *guideCluster) follow(b block, apps *applications) {
	switch {
	case b.language == "properties":
		c.setKeys(b.text)
		c.restartNodes()
	case b.language == "text":
		if lowSpace.ReplaceAllString(c.output, "") != b.text {
			c.t.Errorf("the last commands printed:\n%s\nThe guide shows:\n%s", c.output, b.text)
		}
	case strings.Contains(b.text, "client list"):
		c.expectListener(b.text, "PLAINTEXT")
		apps.restart(c.securedClient)
		c.expectListener(b.text, "CLIENT")
		c.mustRun("unset MOLDAU_COMMAND_CONFIG; moldau config set broker 1 -b node1:9092 " + plantedKey + "=requested")
	case strings.Contains(b.text, "acl list"):
		c.mustRun(b.text)
		if !strings.Contains(c.output, plantedKey) {
			c.t.Errorf("the guide's commands do not show the dynamic config:\n%s", c.output)
		}
		c.mustRun("moldau config set broker 1 --delete-config " + plantedKey)
	default:
		if strings.HasPrefix(b.text, "export ") {
			export, _, _ := strings.Cut(b.text, "\n")
			c.exports = export + "\n"
		}
		c.mustRun(b.text)
	}
	apps.awaitProgress()
}

// setKeys makes the next version of the files from lines of a guide.
func (c *guideCluster) setKeys(lines string) {
	keys := maps.Clone(c.files[len(c.files)-1])
	for line := range strings.Lines(lines) {
		if key, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && !strings.HasPrefix(key, "#") {
			keys[key] = value
		}
	}
	if !c.hasControllerListener {
		removeControllerListeners(keys)
	}
	c.files = append(c.files, keys)
}

// removeControllerListeners applies the first row of the guide's table "Other layouts".
func removeControllerListeners(keys map[string]string) {
	const formerKey = "moldau.former.inter.broker.listener.name"
	delete(keys, "controller.listener.names")
	keys["listeners"] = regexp.MustCompile(`,CONTROLLER[^,]*`).ReplaceAllString(keys["listeners"], "")
	ports := strings.NewReplacer(":9093", ":9092", ":9096", ":9095")
	keys["controller.quorum.voters"] = ports.Replace(keys["controller.quorum.voters"])
	delete(keys, formerKey)
	if keys["inter.broker.listener.name"] == "INTERNAL" && strings.Contains(keys["listeners"], "PLAINTEXT") {
		keys[formerKey] = "PLAINTEXT"
	}
}

// start starts a node with the newest version of its file.
func (c *guideCluster) start(n *guideNode) {
	own := strings.NewReplacer("node1:", fmt.Sprint("node", n.id, ":"), "/node-1/", fmt.Sprint("/node-", n.id, "/"))
	var file strings.Builder
	for key, value := range c.files[len(c.files)-1] {
		switch key {
		case "node.id":
			value = fmt.Sprint(n.id)
		case "log.dirs":
			value += fmt.Sprint(n.id)
		case "controller.quorum.voters":
		default:
			value = own.Replace(value)
		}
		fmt.Fprintf(&file, "%s=%s\n", key, c.localize.Replace(value))
	}
	path := filepath.Join(c.dir, fmt.Sprint("node", n.id, ".properties"))
	c.check(os.WriteFile(path, []byte(file.String()), 0o600))
	c.mustRun("moldau config check --config " + path)

	serve := subject.NewCommand(c.t, context.Background(), "serve", "--config", path)
	serve.Stdout, serve.Stderr = &n.log, &n.log
	var err error
	n.process, err = process.Start(serve)
	c.check(err)
}

// restartNodes is the loop of docs/operate/cluster/restart.md. The cluster must also be healthy with
// every mix of old and new files.
func (c *guideCluster) restartNodes() {
	for _, n := range c.nodes {
		c.mustRun(fmt.Sprintf("moldau cluster can-restart %d --wait 1m", n.id))
		if !n.process.Terminate(time.Minute) {
			c.t.Fatalf("node %d does not stop", n.id)
		}
		c.start(n)
		c.awaitHealth()
	}
}

// undoRestart restores the files from before the last rolling restart.
func (c *guideCluster) undoRestart() {
	c.files = c.files[:len(c.files)-1]
	c.restartNodes()
}

func (c *guideCluster) awaitHealth() {
	c.t.Helper()
	poll.Every(500*time.Millisecond).UntilNoError(c.t, "the cluster is healthy", func() error {
		return c.run("moldau cluster health --timeout 5s")
	})
}

func (c *guideCluster) run(commands string) error {
	shell := exec.CommandContext(c.t.Context(), "sh", "-e", "-c", c.localize.Replace(c.exports+commands))
	shell.Dir = c.dir
	shell.Env = append(process.Environment(), "PATH="+c.dir+":"+os.Getenv("PATH"), "XDG_CONFIG_HOME="+c.dir)
	output, err := shell.CombinedOutput()
	c.output = string(output)
	if err != nil {
		return fmt.Errorf("%s: %w:\n%s", commands, err, output)
	}
	return nil
}

func (c *guideCluster) mustRun(commands string) {
	c.t.Helper()
	c.check(c.run(commands))
}

// expectListener waits until the command lists both applications, and each only with the listener.
func (c *guideCluster) expectListener(command, listener string) {
	c.t.Helper()
	row := regexp.MustCompile(`(?m)^(billing|shop) +\S+ +\S+ +(\S+) `)
	poll.Every(200*time.Millisecond).UntilNoError(c.t, "the applications use "+listener, func() error {
		c.mustRun(command)
		var got []string
		for _, match := range row.FindAllStringSubmatch(c.output, -1) {
			got = append(got, match[1]+" "+match[2])
		}
		if !slices.Equal(got, []string{"billing " + listener, "shop " + listener}) {
			return fmt.Errorf("the clients are:\n%s", c.output)
		}
		return nil
	})
}

// expectOnlyTLS checks that the old ports are closed, and that no other answers in plain text.
func (c *guideCluster) expectOnlyTLS() {
	const apiVersions = "\x00\x00\x00\x0a\x00\x12\x00\x00\x00\x00\x00\x01\xff\xff"
	for _, n := range c.nodes {
		for port := firstPort; port <= httpPort; port++ {
			address := fmt.Sprint("node", n.id, ":", port)
			isOpen := port >= 9094 && (port != 9096 || c.hasControllerListener)
			request := apiVersions
			if port == httpPort {
				request = "GET /healthz HTTP/1.0\r\n\r\n"
			}
			response, err := exchange(c.localize.Replace(address), request)
			isAnswered := strings.HasPrefix(response, "\x00") || strings.Contains(response, " 200 ")
			if (err == nil) != isOpen || isAnswered {
				c.t.Errorf("%s: got the response %q and the error %v", address, response, err)
			}
		}
	}
}

// exchange returns the start of the response to a request. It fails only if it cannot connect.
func exchange(address, request string) (response string, err error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
	_, _ = conn.Write([]byte(request))
	start := make([]byte, 64)
	n, _ := conn.Read(start)
	return string(start[:n]), nil
}

func (c *guideCluster) expectACLsEnforced() {
	const asBilling = "echo forged | moldau %s --command-config /etc/moldau/client.properties " +
		"--sasl-username billing --sasl-password-file billing.txt"
	for _, command := range []string{"produce orders", "topic create other"} {
		err := c.run(fmt.Sprintf(asBilling, command))
		if err == nil || !strings.Contains(c.output, "acl explain") {
			c.t.Errorf("billing was not denied %q: %s", command, c.output)
		}
	}
}

func (c *guideCluster) seeds(port int) kgo.Opt {
	addresses := c.localize.Replace(fmt.Sprintf("node1:%d node2:%[1]d node3:%[1]d", port))
	return kgo.SeedBrokers(strings.Fields(addresses)...)
}

func (c *guideCluster) plainClient(string) []kgo.Opt { return []kgo.Opt{c.seeds(9092)} }

func (c *guideCluster) securedClient(user string) []kgo.Opt {
	authority, err := os.ReadFile(filepath.Join(c.dir, "etc", "ca.pem"))
	c.check(err)
	password, err := os.ReadFile(filepath.Join(c.dir, user+".txt"))
	c.check(err)
	return append(loginOptions(authority, user, strings.TrimSpace(string(password))), c.seeds(9094))
}
