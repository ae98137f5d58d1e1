package tutorial

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/process"
)

// serveInHome installs the program, and starts the broker that the guides below assume.
const serveInHome = `go install ./cmd/moldau
export PATH=$GOBIN:$PATH
cd
moldau serve --set moldau.mirror.rescue.config=rescue.properties --set log.retention.hours=-1 \
	--set log.retention.check.interval.ms=100 --set log.segment.delete.delay.ms=0 >broker.log 2>&1 &
`

// followGuide runs the commands of setup and of a guide, and repeats those of check until they print want.
func followGuide(t *testing.T, setup, guide, check, want string) {
	if testing.Short() {
		t.Skip("compiles the program")
	}
	root, err := process.ModuleRoot()
	if err != nil {
		t.Fatal(err)
	}
	steps := []step{{text: serveInHome}, {text: "moldau topic list", isRepeated: true}, {text: setup}}
	steps = append(steps, parseSteps(t, readFile(t, root, guide))...)
	steps = append(steps, step{text: check, output: want, isRepeated: true})
	follow(t, startShell(t, root, readerEnvironment(t, root)), steps)
}

// The timestamps of the records are years old.
func TestRestoreOneTopic(t *testing.T) {
	const setup = `moldau topic create orders -p 1
printf '{"value":{"order":%d},"timestamp":1600000000000}\n' 1 2 3 | moldau produce orders --json
moldau consume orders --group billing --max 2
moldau backup create backups
moldau topic delete orders --yes
`
	const check = `moldau cluster health -b 127.0.0.1:9742 >/dev/null
moldau consume orders --until end | wc -l
moldau consume orders-old --until end | wc -l
moldau consume orders --group billing --until end
`
	followGuide(t, setup, "docs/operate/backup/one-topic.md", check, "3\n3\n{\"order\":3}\n")
}

func TestErasure(t *testing.T) {
	const setup = `moldau topic create customers -c cleanup.policy=compact
moldau topic create audit
echo '{"key":"customer-17","value":"made-up name"}' | moldau produce customers --json
echo 'made-up password' | moldau produce audit
test $(grep -rl --exclude=moldau.journal made-up moldau-data | wc -l) = 2
`
	// The shorter lag stands for the two weeks. The journal needs minutes; see TestFreedRecordsLeaveTheRing.
	const check = `moldau topic alter customers -c max.compaction.lag.ms=1 --yes >/dev/null 2>&1
grep -rl --exclude=moldau.journal made-up moldau-data || echo erased
`
	followGuide(t, setup, "docs/secure/erasure.md", check, "erased\n")
}
