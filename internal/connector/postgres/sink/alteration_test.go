package sink

import "testing"

func TestTypeSyntax(t *testing.T) {
	for text, want := range map[string]bool{
		"character varying(20)[]":        true,
		"timestamp(3) without time zone": true,
		"interval day to second(2)":      true,
		`public."User Role"`:             true,
		"public.geometry(Point,4326)":    true,
		"int; DROP TABLE t":              false,
		"int, DROP v":                    false,
		"int DEFAULT f()":                false,
		"int unique":                     false,
		"int\n":                          false,
		"int --":                         false,
		`"int4" DEFAULT "f"(1)`:          false,
		"numeric(f(1))":                  false,
	} {
		if got := typeSyntax.MatchString(text); got != want {
			t.Errorf("%q: got %v", text, got)
		}
	}
}

func TestIsWider(t *testing.T) {
	for _, ascending := range [][]string{
		{"smallint", "integer", "bigint", "numeric(21,2)", "numeric"},
		{"character(2)", "character varying(3)", "text"},
		{"real", "double precision"},
		{"integer[]", "bigint[]"},
		{"timestamp(0) with time zone", "timestamp with time zone"},
	} {
		for i, a := range ascending {
			for j, b := range ascending {
				if got := isWider(a, b); got != (i > j) {
					t.Errorf("isWider(%s, %s) = %v", a, b, got)
				}
			}
		}
	}
	for a, b := range map[string]string{
		"numeric(9,1)":     "numeric(5,2)",
		"double precision": "bigint",
		"bigint[]":         "integer",
		"text":             "jsonb",
		"":                 "text",
	} {
		if isWider(a, b) || isWider(b, a) {
			t.Errorf("%s and %s are ordered", a, b)
		}
	}
}
