// Finds the reasons for the compiler's errors.

package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	missingName   = regexp.MustCompile(`(?:undefined: |undefined array length |no field or method |missing method |unknown field )(\w+\.)?(\w+)`)
	missingSQLite = regexp.MustCompile(`undefined: sqlite3?\.|(SQLiteConn|SQLiteDriver|sqlite\.Driver) has no field`)
)

// messagesOf returns the compiler's errors in one package.
func messagesOf(p listed, messages string) string {
	_, own, _ := strings.Cut("\n"+messages, "\n# "+p.ImportPath+"\n")
	own, _, _ = strings.Cut(own, "\n# ")
	return strings.ReplaceAll(own, "function main is undeclared", "undefined: main")
}

func (p listed) isExcluded() bool {
	return p.Error != nil && strings.Contains(p.Error.Err, "build constraints exclude all Go files")
}

// culprits returns the packages whose unused files may repair the build: they declare a name that the compiler misses,
// or the package has no other files, or it is a dependency with other errors. A typo in the project selects none.
func culprits(messages string, packages []listed, unused func(directory string) []*source) (found []listed) {
	missing := map[string][]string{}
	for _, p := range packages {
		for _, match := range missingName.FindAllStringSubmatch(messagesOf(p, messages), -1) {
			var owners []string
			isQualified, isMember := match[1] != "", !strings.HasPrefix(match[0], "undefined")
			if !isQualified {
				owners = append(owners, p.ImportPath)
			}
			if isQualified || isMember {
				owners = append(owners, p.Imports...)
			}
			for _, owner := range owners {
				missing[owner] = append(missing[owner], match[2])
			}
		}
	}
	for _, p := range packages {
		if p.Module == nil || drivers[p.Module.Path] != "" {
			continue
		}
		own := messagesOf(p, messages)
		needsAny := p.isExcluded() || !p.Module.Main && own != "" && !missingName.MatchString(own)
		repairs := func(file *source) bool { return needsAny || file.declaresAny(missing[p.ImportPath]) }
		if (needsAny || missing[p.ImportPath] != nil) && slices.ContainsFunc(unused(p.Dir), repairs) {
			found = append(found, p)
		}
	}
	return found
}

// explain returns what to add to the compiler's messages, if WebAssembly is the reason for them.
func explain(messages string, packages []listed) string {
	if found := culprits(messages, packages, cgoFiles); len(found) > 0 {
		return fmt.Sprintf("error: %s needs cgo, which Go does not have for WebAssembly\n%s"+
			"hint: replace the C code with pure Go, so that `CGO_ENABLED=0 go build` succeeds\n", found[0].ImportPath, importers(found[0], packages))
	}
	for _, p := range packages {
		own := messagesOf(p, messages)
		if missingSQLite.MatchString(own) {
			return fmt.Sprintf("note: %s uses a part of its SQLite driver that the node's SQLite lacks, such as functions in Go or hooks\n", p.ImportPath)
		} else if p.isExcluded() || p.Module != nil && !p.Module.Main && own != "" {
			return fmt.Sprintf("note: %s does not compile for WebAssembly\n%s"+
				"hint: replace it, or keep its use in files that begin with `//go:build !wasip1`\n", p.ImportPath, importers(p, packages))
		}
	}
	return ""
}

// importers returns a line for each package on one path from a package to its program.
func importers(p listed, packages []listed) (lines string) {
	// A package is listed after its imports.
	path := p.ImportPath
	for _, next := range packages {
		if slices.Contains(next.Imports, path) {
			path = next.ImportPath
			lines += "      imported by " + path + "\n"
		}
	}
	return lines
}
