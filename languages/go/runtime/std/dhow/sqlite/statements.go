// Part of Dhow's adapter: `dhow refresh` replaces this file.

// Package sqlite registers the database/sql driver "sqlite" for the databases of the node. The data
// source name is the database's label, such as "default".
//
// A native build gets no driver from it. Import modernc.org/sqlite there, which has the same name.
package sqlite

import (
	"regexp"
	"strings"
)

var (
	// token matches a comment, a quoted string or name, a word, or another character.
	token    = regexp.MustCompile(`(?s)--[^\n]*|/\*.*?\*/|'[^']*'|"[^"]*"|\x60[^\x60]*\x60|\[[^\]]*\]|[\w$]+|\S`)
	trigger  = regexp.MustCompile(`^CREATE (TEMP |TEMPORARY )?TRIGGER\b`)
	numbered = regexp.MustCompile(`^\$\d+$`)
)

// bindByNumber replaces each parameter $N by ?N. SQLite would bind $N in the order of appearance.
func bindByNumber(query string) string {
	if !strings.Contains(query, "$") {
		return query
	}
	return token.ReplaceAllStringFunc(query, func(word string) string {
		if numbered.MatchString(word) {
			return "?" + word[1:]
		}
		return word
	})
}

// split returns the statements of a script. The node runs only one at a time.
func split(script string) []string {
	if !strings.Contains(strings.TrimRight(script, "; \t\r\n"), ";") {
		return []string{script}
	}
	var statements, words []string
	start := 0
	for _, span := range token.FindAllStringIndex(script, -1) {
		switch word := script[span[0]:span[1]]; {
		case strings.HasPrefix(word, "--") || strings.HasPrefix(word, "/*"):
		case word != ";" || isInTrigger(words):
			words = append(words, strings.ToUpper(word))
		case len(words) > 0:
			statements = append(statements, script[start:span[0]])
			start, words = span[1], nil
		}
	}
	if len(words) > 0 {
		statements = append(statements, script[start:])
	}
	return statements
}

// isInTrigger reports whether the words begin a trigger whose own statements have not ended.
func isInTrigger(words []string) bool {
	return trigger.MatchString(strings.Join(words[:min(len(words), 3)], " ")) &&
		strings.Join(words[len(words)-2:], " ") != "; END"
}
