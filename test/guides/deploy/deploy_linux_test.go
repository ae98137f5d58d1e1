package deploy

import (
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) {
	if seeds := os.Getenv(producerVariable); seeds != "" {
		if err := produceUntilEOF(seeds); err != nil {
			log.Fatal(err)
		}
		return
	}
	if !long.IsOn() {
		fmt.Println("skipped: run make test-long")
		return
	}
	os.Exit(subject.Main(m))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s%s", program, args, err, out, &stderr)
	}
	return string(out)
}

func repositoryFile(t *testing.T, name string) string {
	path, err := filepath.Abs(filepath.Join("../../..", name))
	must(t, err)
	return path
}

// imageDefaults returns the arguments that the image passes to moldau by default, and its files in /etc/moldau.
func imageDefaults(t *testing.T) (args []string, etc map[string]string) {
	bin := t.TempDir()
	must(t, os.WriteFile(bin+"/moldau", []byte("#!/bin/sh\nprintf '%s\\n' \"$@\"\n"), 0o755))
	entrypoint := []string{"PATH=" + bin, "/bin/sh", repositoryFile(t, "deploy/image/entrypoint")}
	args = strings.Split(strings.TrimSpace(run(t, "env", entrypoint...)), "\n")
	return args, map[string]string{"server.properties": repositoryFile(t, "deploy/image/server.properties")}
}

// writeAndRead returns a script that writes a record and reads it back.
func writeAndRead(flags string) string {
	return "echo hello | moldau produce t --auto-create " + flags + " && moldau consume t --from start -n 1 " +
		flags + " | grep hello"
}

func TestImageDefaults(t *testing.T) {
	args, etc := imageDefaults(t)
	h := newNetwork(t, etc).addHost("container")
	h.start(args, nil)
	h.await("curl -f http://container:9644/readyz")
	h.await("ip netns exec " + h.namespace + " sh -c '" + writeAndRead("") + "'")
}

func TestCompose(t *testing.T) {
	var project struct {
		Services map[string]struct {
			Environment map[string]string
			Healthcheck struct{ Test []string }
			Command     []string
		}
	}
	compose := peers.Conda(t, "docker-compose", "docker-compose")
	must(t, json.Unmarshal([]byte(run(t, compose, "-f", repositoryFile(t, "deploy/compose.yaml"),
		"--profile", "pipeline", "config", "--format", "json")), &project))
	onHost := func(service string) string {
		s := project.Services[service]
		delete(project.Services, service)
		command := strings.Replace(strings.Join(s.Command, " "), "/etc/moldau", repositoryFile(t, "deploy"), 1)
		return "GITHUB_SECRET=a MOLDAU_BOOTSTRAP=" + s.Environment["MOLDAU_BOOTSTRAP"] + " moldau " + command
	}
	applyPipeline, runPipeline := onHost("apply"), onHost("pipeline")
	args, etc := imageDefaults(t)
	n := newNetwork(t, etc)
	var hosts []*host
	for _, name := range slices.Sorted(maps.Keys(project.Services)) {
		var env []string
		for key, value := range project.Services[name].Environment {
			env = append(env, key+"="+value)
		}
		hosts = append(hosts, n.addHost(name))
		hosts[len(hosts)-1].start(args, env)
	}
	for _, h := range hosts {
		n.await("ip netns exec " + h.namespace + " " + strings.Join(project.Services[h.name].Healthcheck.Test[1:], " "))
	}
	n.await(writeAndRead("-b moldau-1:9092") + " && moldau cluster health -b moldau-1:9092")
	status := "moldau run status -b moldau-1:9092 " + repositoryFile(t, "deploy/pipeline.yaml")
	n.await(applyPipeline + " && { " + runPipeline + " & until " + status + "; do kill -0 $! || exit; sleep 0.2; done; kill $!; wait $!; }")
	hosts[0].stop()
	n.await(writeAndRead("-b moldau-2:9092"))
}

// pod is the part of a rendered StatefulSet that is needed to run it.
type pod struct {
	Args           []string
	EnvFrom        []struct{ SecretRef struct{ Name string } }
	ReadinessProbe struct{ HTTPGet struct{ Path, Scheme string } }
}

// renderChart lints, renders and validates the chart as the release "moldau". It turns racks off, because
// the init container needs Kubernetes.
func renderChart(t *testing.T, values string) (p pod) {
	chart := []string{
		repositoryFile(t, "deploy/helm/moldau"),
		"--set", "image.repository=moldau,image.tag=test,rack.enabled=false," + values,
	}
	run(t, helm(t), append([]string{"lint", "--strict"}, chart...)...)
	file := validateManifests(t, run(t, helm(t), append([]string{"template", "moldau"}, chart...)...))
	container := run(t, peers.Python(t, "testdata/requirements.txt"), "-c", `import json, sys, yaml
for o in yaml.safe_load_all(open(sys.argv[1])):
    if o["kind"] == "StatefulSet": print(json.dumps(o["spec"]["template"]["spec"]["containers"][0]))`, file)
	must(t, json.Unmarshal([]byte(container), &p))
	return p
}

// validateManifests checks manifests against Kubernetes' schemas, and returns a file with them. There is
// no schema for a ServiceMonitor.
func validateManifests(t *testing.T, manifests string) string {
	documents := slices.DeleteFunc(strings.Split(manifests, "\n---\n"), func(document string) bool {
		return strings.Contains(document, "apiVersion: monitoring.coreos.com")
	})
	file := filepath.Join(t.TempDir(), "manifests.yaml")
	must(t, os.WriteFile(file, []byte(strings.Join(documents, "\n---\n")), 0o600))
	bin := filepath.Dir(peers.Python(t, "testdata/requirements.txt"))
	run(t, filepath.Join(bin, "kubernetes-validate"), "--strict", file)
	return file
}

const podDomain = "moldau-nodes.default.svc.cluster.local"

// start runs the pod with an index, expanding variables in its arguments as the kubelet does.
func (p pod) start(h *host, index int) {
	expand := strings.NewReplacer("$(POD_NAME)", fmt.Sprint("moldau-", index), "$(POD_INDEX)", fmt.Sprint(index))
	var args []string
	for _, arg := range p.Args {
		args = append(args, expand.Replace(arg))
	}
	h.start(args, nil)
}

func (p pod) awaitReady(h *host) {
	probe := p.ReadinessProbe.HTTPGet
	h.await(fmt.Sprintf("curl -fk %s://%s:9644%s", strings.ToLower(probe.Scheme), h.name, probe.Path))
}

// startAll adds pods until there are count, and waits until they are ready.
func (p pod) startAll(n *network, hosts []*host, count int) []*host {
	for i := len(hosts); i < count; i++ {
		hosts = append(hosts, n.addHost(fmt.Sprintf("moldau-%d.%s", i, podDomain)))
		p.start(hosts[i], i)
	}
	for _, h := range hosts {
		p.awaitReady(h)
	}
	return hosts
}

func TestChartScalesAndRestarts(t *testing.T) {
	p, n := renderChart(t, "config.num.partitions=8,dnsCacheSeconds=0"), newNetwork(t, nil)
	hosts := p.startAll(n, nil, 3)
	flags := "-b " + hosts[0].name
	n.await(writeAndRead(flags))

	larger := renderChart(t, "config.num.partitions=8,dnsCacheSeconds=0,replicas=4")
	if !slices.Equal(larger.Args, p.Args) {
		t.Errorf("adding a pod would restart the others: %v, was %v", larger.Args, p.Args)
	}
	hosts = larger.startAll(n, hosts, 4)
	n.await("moldau cluster balance " + flags)
	n.await("moldau cluster info " + flags + ` | grep -E '^3 .* live +2 +6 '`)
	for i, h := range slices.Backward(hosts) {
		h.stop()
		p.start(h, i)
		p.awaitReady(h)
	}
	hosts[0].stop()
	hosts[0].volume = t.TempDir() // its claim was deleted
	p.start(hosts[0], 0)
	p.awaitReady(hosts[0])
	n.await("moldau kubernetes check-scale 3 " + flags + " 2>&1 | grep 'decommission 3'")
	n.await("moldau cluster decommission 3 " + flags)
	n.await("moldau kubernetes check-scale 3 " + flags)
	hosts[3].stop()
	n.await("moldau cluster decommission 3 " + flags + " 2>&1 | grep removed")
	n.await("moldau cluster health " + flags + " && " + writeAndRead(flags))
}

func TestChartPassesBucketAndCredentials(t *testing.T) {
	p := renderChart(t,
		`config.moldau\.remote\.storage\.url=s3://logs/a,envFrom[0].secretRef.name=s3,serviceAccountName=moldau`)
	if !slices.Contains(p.Args, "--set=moldau.remote.storage.url=s3://logs/a") || len(p.EnvFrom) != 1 ||
		p.EnvFrom[0].SecretRef.Name != "s3" {
		t.Errorf("the container is %+v", p)
	}
}

func TestSecuredChart(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "secure")
	moldau := subject.NewCommand(t, t.Context()).Path
	run(t, moldau, "security", "init", dir, "--nodes", "moldau-0."+podDomain)
	run(t, moldau, "security", "issue", dir, "node", "--hosts", "*."+podDomain+",moldau.default")
	p := renderChart(t, "security.secretName=certificates,dnsCacheSeconds=0")
	n := newNetwork(t, map[string]string{"keystore.pem": dir + "/node/keystore.pem", "ca.pem": dir + "/ca.pem"})
	hosts := p.startAll(n, nil, 3)
	n.await(writeAndRead("--command-config " + dir + "/admin/client.properties"))
	n.await("ip netns exec " + hosts[0].namespace + " moldau cluster health -b " + hosts[0].name +
		":9093 --tls-ca /etc/moldau/ca.pem --tls-cert /etc/moldau/keystore.pem")
	n.await("! moldau topic list -b " + hosts[0].name)
}

func TestSystemdUnit(t *testing.T) {
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		peers.SkipOrFail(t, err)
	}
	for _, name := range []string{"moldau.service", "moldau-connector@.service"} {
		text, err := os.ReadFile(repositoryFile(t, "deploy/systemd/"+name))
		must(t, err)
		if strings.Contains(string(text), "RestartPreventExitStatus") {
			t.Error("a Go program that panics exits with 2, like one with an invalid configuration, and must be restarted")
		}
		unit := filepath.Join(t.TempDir(), name)
		program := subject.NewCommand(t, t.Context()).Path // verify requires that it exists
		must(t, os.WriteFile(unit, []byte(strings.Replace(string(text), "/usr/local/bin/moldau", program, 1)), 0o644))
		out, err := exec.Command("systemd-analyze", "verify", unit).CombinedOutput()
		if err != nil || strings.Contains(string(out), "moldau") {
			t.Errorf("%v\n%s", err, out)
		}
	}
}
