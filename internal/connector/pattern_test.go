package connector

import "testing"

func TestMatches(t *testing.T) {
	for _, c := range []struct {
		pattern, name string
		want          bool
	}{
		{"orders", "orders", true},
		{"orders", "orders_old", false},
		{"shop.*", "shop.public.orders", true},
		{"shop.*", "shops.public.orders", false},
		{"*_log", "audit_log_log", true},
		{"*_log", "audit_logs", false},
		{"a*b*c", "abc", true},
		{"ab*ba", "aba", false},
		{"[a]?*", "[a]?/b", true},
	} {
		if got := Matches(c.pattern, c.name); got != c.want {
			t.Errorf("Matches(%q, %q) = %t", c.pattern, c.name, got)
		}
	}
}
