package access

import (
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func indexOf(acls ...ACL) *Index {
	var x Index
	for _, a := range acls {
		x = x.Add(a)
	}
	return &x
}

func topicACL(permission Permission, principal string, op Operation, pattern Pattern, name, host string) ACL {
	return ACL{Topic, pattern, name, principal, host, op, permission}
}

// Super users are allowed, a matching DENY wins over an ALLOW, and the default applies only to a
// resource without ACLs (S-32).
func TestDecide(t *testing.T) {
	const alice = "User:alice"
	read := topicACL(Allow, alice, Read, Literal, "orders", "*")
	for _, tc := range []struct {
		name string
		acls []ACL
		open bool
		op   Operation
		host string
		want string
	}{
		{"no ACLs", nil, false, Read, "", "denied: no ACL allows it"},
		{"no ACLs, open", nil, true, Read, "",
			"allowed: the resource has no ACLs, and allow.everyone.if.no.acl.found is true"},
		{"another principal's ACL closes the resource",
			[]ACL{topicACL(Allow, "User:bob", Read, Prefixed, "o", "*")}, true, Read, "", "denied: no ACL allows it"},
		{"implied", []ACL{read}, false, Describe, "", `allowed: ALLOW User:alice READ on topic "orders" from *`},
		{"a denial implies nothing", []ACL{
			read, topicACL(Deny, alice, Write, Literal, "orders", "*"),
		}, false, Describe, "",
			`allowed: ALLOW User:alice READ on topic "orders" from *`},
		{"a general denial wins", []ACL{
			read, topicACL(Deny, "User:*", All, Literal, "*", "*"),
		}, false, Read, "", "denied: DENY User:* ALL on every topic from *"},
		{"* is no wildcard in a prefix", []ACL{topicACL(Allow, alice, Read, Prefixed, "*", "*")}, false,
			Read, "", "denied: no ACL allows it"},
		{"IPv6 as Java writes it", []ACL{topicACL(Allow, alice, Read, Prefixed, "o", "0:0:0:0:0:0:0:1")},
			false, Read, "::1",
			`allowed: ALLOW User:alice READ on topic prefix "o" from 0:0:0:0:0:0:0:1`},
		{"IPv4 on an IPv6 socket", []ACL{
			read, topicACL(Deny, alice, Read, Literal, "*", "10.0.0.0/8"),
		}, false, Read, "::ffff:10.1.2.3",
			"denied: DENY User:alice READ on every topic from 10.0.0.0/8"},
		{"a zone", []ACL{read, topicACL(Deny, alice, Read, Literal, "*", "fe80::/10")}, false, Read, "fe80::1%eth0",
			"denied: DENY User:alice READ on every topic from fe80::/10"},
		{"a host name", []ACL{topicACL(Allow, alice, Read, Literal, "*", "localhost")}, false, Read,
			"127.0.0.1", "denied: no ACL allows it"},
	} {
		p := Policy{AllowIfNoACL: tc.open}
		d := p.Decide(indexOf(tc.acls...), Action{
			Principal: alice,
			Host:      tc.host,
			Operation: tc.op,
			Resource:  Topic,
			Name:      "orders",
		})
		if got := map[bool]string{true: "allowed: ", false: "denied: "}[d.Allowed] + d.Rule(); got != tc.want {
			t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
		}
	}
}

func TestGroupsOnlyGrant(t *testing.T) {
	acl := func(permission Permission, principal string) ACL {
		return topicACL(permission, principal, Read, Literal, "orders", "*")
	}
	shop := acl(Allow, "Group:shop")
	for name, tc := range map[string]struct {
		acls []ACL
		want bool
	}{
		"a group of the user":       {[]ACL{shop}, true},
		"another group":             {[]ACL{acl(Allow, "Group:sho"), acl(Allow, "Group:Shop")}, false},
		"a group named like it":     {[]ACL{acl(Allow, "Group:alice")}, false},
		"a user named like a group": {[]ACL{acl(Allow, "User:shop")}, false},
		"no wildcard for groups":    {[]ACL{acl(Allow, "Group:*")}, false},
		"a denial of the user":      {[]ACL{shop, acl(Deny, "User:alice")}, false},
		"a denial of all users":     {[]ACL{shop, topicACL(Deny, "User:*", All, Literal, "*", "*")}, false},
		"a denial of a group":       {[]ACL{shop, acl(Deny, "Group:admins")}, true},
		"a group among super users": {nil, false},
	} {
		p := Policy{SuperUsers: []string{"Group:admins", "User:admins"}}
		d := p.Decide(indexOf(tc.acls...), Action{
			Principal: "User:alice",
			Groups:    NewGroups([]string{"shop", "admins", "", "shop"}),
			Operation: Read,
			Resource:  Topic,
			Name:      "orders",
		})
		if d.Allowed != tc.want {
			t.Errorf("%s: allowed is %t, because %s", name, d.Allowed, d.Rule())
		}
	}
}

func TestOnlySuperUsersBeforeLoading(t *testing.T) {
	p := Policy{SuperUsers: []string{"User:admin"}, AllowIfNoACL: true}
	for principal, want := range map[string]bool{"User:admin": true, "User:Admin": false, "User:alice": false} {
		d := p.Decide(nil, Action{Principal: principal, Operation: Read, Resource: Topic, Name: "t"})
		if d.Allowed != want {
			t.Errorf("%s: %+v", principal, d)
		}
	}
}

// decideFromList states S-32 directly, without an index.
func decideFromList(acls []ACL, open bool, a Action) bool {
	var found, allowed bool
	for _, r := range acls {
		if r.Resource != a.Resource || !((r.Pattern == Literal && (r.Name == a.Name || r.Name == "*")) ||
			(r.Pattern == Prefixed && strings.HasPrefix(a.Name, r.Name))) {
			continue
		}
		found = true
		inRange := strings.Contains(r.Host, "/") && netip.MustParsePrefix(r.Host).Contains(netip.MustParseAddr(a.Host))
		isMember := slices.ContainsFunc(a.Groups.Names(), func(name string) bool { return r.Principal == "Group:"+name })
		isNamed := r.Principal == a.Principal || r.Principal == "User:*" || (isMember && r.Permission == Allow)
		if !isNamed || (r.Host != "*" && r.Host != a.Host && !inRange) {
			continue
		}
		named := r.Operation == All || r.Operation == a.Operation
		implied := slices.Contains(map[Operation][]Operation{
			Describe:        {Read, Write, Delete, Alter},
			DescribeConfigs: {AlterConfigs},
		}[a.Operation], r.Operation)
		if r.Permission == Deny && named {
			return false
		}
		allowed = allowed || (r.Permission == Allow && (named || implied))
	}
	return allowed || (!found && open)
}

// TestIndexMatchesList adds and removes random ACLs with overlapping names, and compares every
// result with that of a plain list.
func TestIndexMatchesList(t *testing.T) {
	names := rapid.StringOfN(rapid.RuneFrom([]rune("ab*é")), 1, 4, -1)
	resources := rapid.SampledFrom([]Resource{Topic, Topic, Group})
	ops := []Operation{Read, Write, Describe, DescribeConfigs, AlterConfigs}
	everything := Filter{Resource: AnyResource, Pattern: AnyPattern, Operation: AnyOperation, Permission: AnyPermission}
	rapid.Check(t, func(t *rapid.T) {
		var x Index
		var list []ACL
		p := Policy{AllowIfNoACL: rapid.Bool().Draw(t, "open")}
		action := func(t *rapid.T) Action {
			return Action{
				Principal: rapid.SampledFrom([]string{"User:a", "User:b"}).Draw(t, "principal"),
				Groups:    NewGroups(rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c"}), 0, 2).Draw(t, "groups")),
				Host:      rapid.SampledFrom([]string{"10.0.0.1", "10.0.1.1"}).Draw(t, "host"),
				Operation: rapid.SampledFrom(ops).Draw(t, "op"),
				Resource:  resources.Draw(t, "resource"),
				Name:      names.Draw(t, "name"),
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				a := ACL{
					resources.Draw(t, "resource"),
					rapid.SampledFrom([]Pattern{Literal, Prefixed}).Draw(t, "pattern"), names.Draw(t, "name"),
					rapid.SampledFrom([]string{"User:a", "User:b", "User:*", "Group:a", "Group:b"}).Draw(t, "principal"),
					rapid.SampledFrom([]string{"*", "10.0.0.1", "10.0.0.0/24"}).Draw(t, "host"),
					rapid.SampledFrom(append(ops, All)).Draw(t, "op"),
					rapid.SampledFrom([]Permission{Allow, Allow, Deny}).Draw(t, "permission"),
				}
				old, oldList := x, slices.Clone(list)
				x = x.Add(a)
				list = slices.Compact(slices.SortedFunc(slices.Values(append(list, a)), Compare))
				if !slices.Equal(old.Select(everything), oldList) {
					t.Fatal("Add changed its receiver")
				}
			},
			"remove": func(t *rapid.T) {
				if len(list) == 0 {
					t.Skip()
				}
				i := rapid.IntRange(0, len(list)-1).Draw(t, "i")
				x = x.Remove(list[i]).Remove(list[i])
				list = slices.Delete(list, i, i+1)
			},
			"select": func(t *rapid.T) {
				f, name := everything, names.Draw(t, "name")
				f.Name, f.Pattern = &name, Pattern(rapid.IntRange(1, 4).Draw(t, "pattern"))
				got := x.Select(f)
				want := slices.DeleteFunc(slices.Clone(list), func(a ACL) bool { return !f.Matches(a) })
				if !slices.Equal(got, want) {
					t.Fatalf("Select returned %v, want %v", got, want)
				}
			},
			"any name": func(t *rapid.T) {
				a := action(t)
				a.AnyName = true
				want := slices.ContainsFunc(append(slices.Clone(list), ACL{}), func(r ACL) bool {
					exact, longer := a, a
					exact.Name, longer.Name = r.Name, r.Name+"z"
					return decideFromList(list, p.AllowIfNoACL, longer) ||
						(r.Name != "" && decideFromList(list, p.AllowIfNoACL, exact))
				})
				if d := p.Decide(&x, a); d.Allowed != want {
					t.Fatalf("%+v: %+v", a, d)
				}
			},
			"": func(t *rapid.T) {
				if got := x.Select(everything); !slices.Equal(got, list) {
					t.Fatalf("the index holds %v, want %v", got, list)
				}
				for range 4 {
					if a := action(t); p.Decide(&x, a).Allowed != decideFromList(list, p.AllowIfNoACL, a) {
						t.Fatalf("%+v: %+v", a, p.Decide(&x, a))
					}
				}
			},
		})
		for _, a := range list {
			x = x.Remove(a)
		}
		if slices.ContainsFunc(x.roots[:], func(root *node) bool { return root != nil && len(root.children) > 0 }) {
			t.Fatal("an empty index keeps nodes")
		}
	})
}

// manyACLs returns 10,000 ACLs, a third each on names, on prefixes and on the wildcard, and an
// action that one of them allows.
func manyACLs() (*Index, Action) {
	var acls []ACL
	for i := range 10_000 {
		pattern := [...]Pattern{Literal, Prefixed, Literal}[i%3]
		name := fmt.Sprintf("team-%d.events", i)
		if i%3 == 2 {
			name = Wildcard
		}
		acls = append(acls, topicACL(Allow, fmt.Sprintf("User:app-%d", i), Write, pattern, name, "10.0.0.0/8"))
	}
	return indexOf(acls...), Action{
		Principal: "User:app-4999",
		Host:      "10.1.2.3",
		Operation: Write,
		Resource:  Topic,
		Name:      "team-4999.events.v2",
	}
}

func TestDecideDoesNotAllocate(t *testing.T) {
	x, a := manyACLs()
	p := Policy{SuperUsers: []string{"User:admin"}}
	var d Decision
	if n := testing.AllocsPerRun(100, func() { d = p.Decide(x, a) }); n > 0 || !d.Allowed {
		t.Errorf("%v allocations, decision %+v", n, d)
	}
}

func TestChangeCopiesFewACLsOfItsResource(t *testing.T) {
	device := func(i int) ACL { return topicACL(Allow, fmt.Sprint("User:device-", i), Write, Literal, "t", Wildcard) }
	var x Index
	for i := range 30_000 {
		x = x.Add(device(i))
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	x = x.Remove(device(7)).Add(device(-1))
	runtime.ReadMemStats(&after)
	runtime.KeepAlive(x)
	if bytes := after.TotalAlloc - before.TotalAlloc; bytes > 30_000 {
		t.Errorf("two changes have allocated %d bytes", bytes)
	}
}

func BenchmarkDecide(b *testing.B) {
	x, a := manyACLs()
	p := Policy{SuperUsers: []string{"User:admin"}}
	for b.Loop() {
		p.Decide(x, a)
	}
}
