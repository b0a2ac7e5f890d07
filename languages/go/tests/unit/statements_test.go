package sqlite

import (
	"slices"
	"strings"
	"testing"
)

func TestSplitFindsTheStatementsOfAScript(t *testing.T) {
	statements := []string{
		"SELECT 'it''s;', \"a;\", `b;`, [c;]",
		"SELECT /* ;\n' */ 1 -- ;\n",
		"create temp trigger t delete on a begin select case 1 when 1 then 2 end; select 3; end",
		"CREATE TABLE triggers (a)",
		"END",
	}
	for _, first := range statements {
		for _, second := range statements {
			for _, end := range []string{"", ";", ";; -- comment"} {
				want := []string{first, second}
				if got := split(strings.Join(want, ";") + end); !slices.Equal(got, want) {
					t.Errorf("got %q, want %q", got, want)
				}
			}
		}
	}
}

func TestBindByNumberChangesOnlyParameters(t *testing.T) {
	for query, want := range map[string]string{
		"SELECT $2,$1+$10":                  "SELECT ?2,?1+?10",
		"SELECT '$1', a$1, $name, $1 -- $2": "SELECT '$1', a$1, $name, ?1 -- $2",
	} {
		if got := bindByNumber(query); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
