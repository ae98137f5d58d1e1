package console

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/subject"
)

func TestBrokerPage(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address, kgo.ClientID("<i>shop"))
	cl.createTopic("orders", 1, 1)
	produceSteadily(t, cl, "orders")
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/broker?id=1", "Online", "Build", "Median")
	b.await(`() => [...document.querySelectorAll('td')].some((cell) => cell.textContent === 'Produce')`)
	b.await(`() => /Produce [\d.]+ m?s/.test(document.body.textContent)`) // the legend of the latency
	b.fill("minutes", "5")
	b.await(`() => location.search.includes('minutes=5')`)
	b.inspect("traffic")
	b.clickOn("main button, main a", "Clients") // the menu has this word too
	b.see("<i>shop", "User:ANONYMOUS", "KiB/s")
	b.inspect("clients")
	b.click("Storage")
	b.see("free of")
	b.inspect("storage")
	b.click("Configuration")
	b.see("Source")
	b.fill("[type=search]", "message.max.bytes")
	b.inspect("configs")
	b.click("Edit")
	b.fill("value", "2097152") // a default of topics applies to all brokers unless the user says otherwise
	b.see("2.0 MiB")
	b.click("Save")
	b.see("2097152 (2.0 MiB) cluster")
	b.click("Edit")
	b.clickOn("[name=reset]", "")
	b.click("Save")
	b.awaitGone("2097152")

	b.fill("theme", "dark")
	b.visit("/broker?id=9", "does not exist")
	b.await(`() => getComputedStyle(document.documentElement).colorScheme === 'dark'`)
}

func TestChangeReplicas(t *testing.T) {
	skipInSample(t)
	nodes := subject.StartCluster(t, 3)
	cl := connect(t, nodes[0].Address)
	_, err := cl.admin.CreateTopic(t.Context(), 1, 3, map[string]*string{"min.insync.replicas": new("2")}, "orders")
	must(t, err)
	b := openTab(t, "http://"+nodes[0].HTTP)
	b.visit("/topic?name=orders&tab=partitions", "Replication factor 3")
	b.click("Change replicas")
	for replicas, message := range map[string]string{
		"1":    "min.insync.replicas is 2",
		"1, 9": "Broker 9 is not registered",
		"1, 1": "names a broker twice",
	} {
		b.fill("replicas", replicas)
		b.click("Reassign")
		b.see(message)
	}
	b.fill("replicas", "3, 1")
	b.click("Reassign")
	b.see("and so survive fewer failures")
	b.inspect("risk")
	b.acceptRisk()
	b.click("Reassign")
	b.see("Replication factor 2")
	topics, err := connect(t, nodes[0].Address).admin.ListTopics(t.Context(), "orders")
	if got := fmt.Sprint(topics["orders"].Partitions[0].Replicas); got != "[3 1]" {
		t.Errorf("the replicas are %s (%v)", got, err)
	}
}

func TestTopicPresets(t *testing.T) {
	skipInSample(t)
	b := openTab(t, "http://"+subject.StartNode(t).HTTP)
	for preset, header := range map[string]string{
		"events":    "Cleanup policy delete Retention 7 d",
		"telemetry": "Retention 1 d or 10.0 GiB per partition",
		"table":     "Cleanup policy compact Retention Latest per key",
		"archive":   "Retention Unlimited",
	} {
		b.visit("/topics")
		b.click("Create topic")
		b.fill("name", preset, "preset", preset, "configs", "cleanup.policy=delete")
		b.click("Create")
		b.see("sets cleanup.policy twice")
		b.fill("configs", "")
		b.click("Create")
		b.see(header)
	}
}
