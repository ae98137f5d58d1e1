package deploy

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldau/moldau/test/support/peers"
)

// servesAnyClient is a script that writes and reads a record at the bootstrap address $0. It fails on
// any warning, because the command line gets around a wrong advertised address and other clients do not.
const servesAnyClient = `out=$( (echo hello | moldau produce t --auto-create -b $0 >/dev/null &&
	moldau consume t --group g$$ -n 1 -b $0) 2>&1); echo "$out"
	echo "$out" | grep -qx hello && ! echo "$out" | grep -q advertised && echo served`

// startContainer runs the image with the given options of docker run, and waits until it is ready.
func (m *machine) startContainer(name, options string) {
	m.t.Helper()
	m.run(fmt.Sprintf("docker run -d --name %s %s moldau", name, options))
	m.await("docker logs " + name + " 2>&1 | grep -e '^ready' -e '^moldau:'")
	m.run("docker logs "+name, "ready in")
}

func (m *machine) expectServed(bootstrap string) {
	m.t.Helper()
	m.run("sh -c '"+servesAnyClient+"' "+bootstrap, "served")
}

func TestContainerBehindPortMappings(t *testing.T) {
	m := newMachine(t)
	m.run("docker run --rm moldau version", "moldau")
	m.startContainer("fixed", "-p 19092:9092 -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:19092")
	m.expectServed("localhost:19092")
	m.await("docker logs fixed 2>&1 | grep 'Kafka Server started'")
	m.run("docker exec fixed moldau topic list", "t")
	m.run("docker exec fixed moldau cluster health", "healthy")
	m.startContainer("same", "-p 29092:29092 -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:29092")
	m.expectServed("localhost:29092")

	m.startContainer("moldau", "-p 9092")
	m.run("docker logs moldau", "set advertised.listeners")
	const findPort = "port=$(docker port moldau 9092 | head -1 | cut -d: -f2); "
	m.run(findPort+"moldau topic create own -b localhost:$port", "connection refused", "advertised.listeners")

	m.startContainer("default", "-p 9092:9092") // at the address that the other container advertises
	m.expectServed("localhost:9092")
	m.run(findPort+"moldau topic describe own -b localhost:$port", "another cluster")

	m.run(findPort +
		"docker exec moldau moldau config set broker 1 moldau.mapped.listeners=PLAINTEXT://localhost:$port")
	m.expectServed("localhost:" + strings.TrimSpace(m.run(findPort+"echo $port")))
	m.run("docker exec moldau wget -qO- http://localhost:9644/readyz", "ready")
	m.run("docker exec moldau sh -c '"+servesAnyClient+"' localhost:9092", "served")
	m.run("docker stop moldau; docker inspect -f 'exit {{.State.ExitCode}}' moldau; docker start moldau", "exit 0")
	m.await("docker logs moldau 2>&1 | grep 'from an earlier run'")

	m.startContainer("loopback", "-e KAFKA_LISTENERS=PLAINTEXT://localhost:9092")
	m.run("docker logs loopback", "which no port mapping reaches")
	m.run("docker run -d --name flags moldau --set num.partitions=3")
	m.await("docker logs flags | grep 'listeners PLAINTEXT://:9092'")

	m.run("docker network create apps")
	m.startContainer("broker", "--network apps -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://broker:9092")
	m.run("docker run --rm --network apps moldau sh -c '"+servesAnyClient+"' broker:9092", "served")
}

// TestComposeFileOfKafka has a broker that sets only its listeners, a health check, and a container
// that creates a topic and starts before the broker.
func TestComposeFileOfKafka(t *testing.T) {
	m := newMachine(t)
	m.run("docker network create apps")
	m.run("docker run -d --name init --network apps moldau kafka-topics --bootstrap-server kafka:9092 " +
		"--create --if-not-exists --topic orders --partitions 3 --replication-factor 1 --config retention.ms=-1")
	m.startContainer("kafka", "--network apps -e KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 "+
		"-e KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER -e MOLDAU_SCHEMA_REGISTRY_LISTENER=:8081")
	m.run("echo exit $(docker wait init); docker logs init", "exit 0", "3 partitions")
	m.run("docker logs kafka 2>&1 | grep advertised=PLAINTEXT://$(docker exec kafka hostname):9092")
	const client = "docker run --rm --network apps moldau sh -c "
	m.run(client+"'"+servesAnyClient+"' kafka:9092", "served")
	m.run(client+"'wget -qO- http://kafka:8081/subjects'", "[]")

	for _, tool := range []string{"kafka-topics.sh", "/usr/bin/kafka-topics", "/opt/kafka/bin/kafka-topics.sh"} {
		m.run("docker exec kafka " + tool + " --bootstrap-server localhost:9092 --list | grep -x orders")
	}
	const tool = "docker exec kafka kafka-topics --bootstrap-server=localhost:9092 "
	m.run(tool+"--describe --topic=orders", "retention.ms")
	m.run(tool+"--describe", "orders")
	m.fail(tool+"--describe --topic missing", "does not exist")
	m.fail(tool+"--create --topic orders", "already exists")
	m.run(tool+"--list --topic 'ord.*'", "orders")
	m.fail(tool+"--create --topic first second", "second is not supported")
	m.fail(tool+"--delete --topic orders", "moldau topic delete")
}

func TestContainerVolumes(t *testing.T) {
	m := newMachine(t)
	const warning = "the data ends with this container"
	for name, options := range map[string]string{
		"none":   "",
		"memory": "--tmpfs /var/lib/moldau:uid=65532",
		"layer":  "-e KAFKA_LOG_DIRS=/tmp/kraft-combined-logs",
	} {
		m.startContainer(name, options)
		m.run("docker logs "+name, warning)
	}
	m.run(`mkdir -p root-owned own disk; chown 1000 own
		mkdir -m 700 disk/lost+found; chown 65532 disk`)
	for name, options := range map[string]string{
		"named":     "-v named:/var/lib/moldau",
		"kafka":     "-v kafka:/var/lib/kafka/data -e KAFKA_LOG_DIRS=/var/lib/kafka/data",
		"owner":     "-v $PWD/own:/var/lib/moldau --user 1000",
		"openshift": "-v openshift:/var/lib/moldau --user 1000770000:0 --read-only",
		"disk":      "-v $PWD/disk:/disk -e KAFKA_LOG_DIRS=/disk",
	} {
		m.startContainer(name, options)
		m.run("! docker logs " + name + " 2>&1 | grep -e '" + warning + "' -e level=ERROR")
	}
	const run = "timeout 1m docker run --rm "
	m.fail(run+"-v elsewhere:/var/lib/kafka/data moldau", "KAFKA_LOG_DIRS=/var/lib/kafka/data")
	m.fail(run+"-v $PWD/root-owned:/var/lib/moldau moldau", "permission denied", "chown -R 65532:65532")
	m.fail(run+"-v named:/var/lib/moldau moldau", "is in use")
	m.run("docker stop named")
	m.fail(run+"-v named:/var/lib/moldau:ro moldau", "mount a writable volume")
	m.fail(run+"-v named:/var/lib/moldau -e KAFKA_NODE_ID=2 moldau", "set node.id=1")
	m.fail(run+"-v named:/var/lib/moldau -e CLUSTER_ID=4L6g3nShT-eMCtK--X86sw moldau", "correct or unset it")
	// A run as root leaves files that the image's user cannot write.
	m.run(`docker run --rm --user 0 -v named:/var/lib/moldau moldau sh -c 'chown -R 0:0 data/moldau-metadata'`)
	m.fail(run+"-v named:/var/lib/moldau moldau", "chown -R 65532:65532")
}

// TestTestcontainers runs the programs in testdata/testcontainers.
func TestTestcontainers(t *testing.T) {
	source := repositoryFile(t, "test/guides/deploy/testdata/testcontainers")
	python := peers.Python(t, source+"/python/requirements.txt")
	node := peers.Conda(t, "nodejs=24", "node")
	modules := installed(t, source+"/node", "package.json", "npm install --no-audit --no-fund --ignore-scripts")
	jars := installed(t, source+"/java", "pom.xml", "mvn -B -q dependency:copy-dependencies -DoutputDirectory=.")
	goProgram := installed(t, source+"/go", "main.go", "go build -mod=mod -buildvcs=false -o start .")

	m := newMachine(t)
	m.env = append(m.env,
		"TESTCONTAINERS_RYUK_DISABLED=true",      // its image needs a registry
		"TESTCONTAINERS_HOST_OVERRIDE=localhost", // also if the test itself runs in a container
		"TESTCONTAINERS_CONNECTION_MODE=docker_host")
	m.write(".docker-java.properties", "api.version=1.41") // that of Debian 12
	for _, program := range []struct {
		command    string
		containers int
	}{
		{python + " " + source + "/python/start.py", 2},
		{"NODE_PATH=" + modules + "/node_modules " + node + " " + source + "/node/start.cjs", 3},
		{"java -Duser.home=$HOME -cp '" + jars + "/*' " + source + "/java/Start.java", 4},
		{goProgram + "/start", 1},
	} {
		out, err := m.try(program.command + " '" + servesAnyClient + "'")
		if served := strings.Count(out, "served\n"); err != nil || served != program.containers {
			t.Errorf("%s: %d of %d containers work: %v", program.command, served, program.containers, err)
		}
	}
}

// installed returns a cached copy of a directory in which a command has run. A change of the file
// with the given name repeats that.
func installed(t *testing.T, source, file, command string) string {
	name := "testcontainers-" + peers.Fingerprint(t, filepath.Join(source, file))
	dir, err := peers.EnsureCached(name, func(dir string) error {
		if err := os.CopyFS(dir, os.DirFS(source)); err != nil {
			return err
		}
		cmd := exec.Command("sh", "-c", command)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", command, err, out)
		}
		return nil
	})
	if err != nil {
		peers.SkipOrFail(t, err)
	}
	return dir
}
