package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// Further files in a message are only counted.
const namedMax = 10

// hideExcluded hides the sources and embedded files that the project's Docker build would lack. That build must make
// some of them itself, so these stay: generated code, and the files of a package or `go:embed` pattern without others.
// They get a warning, because a lone key looks the same.
func hideExcluded(flags, programs []string) {
	var excluded struct {
		IsObeyed bool
		Files    map[string]int64
	}
	// The list is missing if this program runs without `dhow build`.
	if text, err := os.ReadFile(".dhow/excluded.json"); err == nil {
		check(json.Unmarshal(text, &excluded))
	}
	if len(excluded.Files) == 0 {
		return
	}
	project := must(filepath.EvalSymlinks(must(os.Getwd())))
	// A file that has changed since the list was written is a product of this build.
	isKept := func(file string) bool {
		listed, isListed := excluded.Files[file]
		return !isListed || listed != must(os.Stat(file)).ModTime().UnixNano()
	}
	hidden := map[string]string{}
	var stay []string
	command := slices.Concat([]string{"list", "-e", "-deps", "-json=Dir,GoFiles,EmbedPatterns,EmbedFiles"}, flags, programs)
	for decoder := json.NewDecoder(bytes.NewReader(output(command...))); decoder.More(); {
		var p struct {
			Dir                                string
			GoFiles, EmbedPatterns, EmbedFiles []string
		}
		check(decoder.Decode(&p))
		directory, err := filepath.EvalSymlinks(p.Dir)
		if err != nil || !isBelow(directory+"/", project) {
			continue
		}
		folder := must(filepath.Rel(project, directory))
		groups := [][]string{p.GoFiles}
		for _, pattern := range p.EmbedPatterns {
			isOther := func(file string) bool { return !embeds(strings.TrimPrefix(pattern, "all:"), file) }
			groups = append(groups, slices.DeleteFunc(slices.Clone(p.EmbedFiles), isOther))
		}
		// A placeholder such as `.gitkeep` does not count.
		isSource := func(name string) bool { return path.Base(name)[0] != '.' && isKept(path.Join(folder, name)) }
		needed := map[string]bool{}
		for _, group := range groups {
			if !slices.ContainsFunc(group, isSource) {
				for _, name := range group {
					needed[name] = true
				}
			}
		}
		for _, name := range slices.Concat(p.GoFiles, p.EmbedFiles) {
			switch file := path.Join(folder, name); {
			case isKept(file):
			case needed[name] || isGenerated(file):
				stay = append(stay, file)
			default:
				hidden[file] = filepath.Join(p.Dir, name)
			}
		}
	}
	var names []string
	for file, place := range hidden {
		names = append(names, file)
		if excluded.IsObeyed {
			overlay[place] = ""
		}
	}
	reportExcluded(names, excluded.IsObeyed)
	if len(stay) > 0 {
		fmt.Fprintf(os.Stderr, "warning: compiled in, because the program needs them, but Docker ignores them: %s\n"+
			"hint: anyone who can pull the image can read them, so keep secrets in a Secret\n", namedFiles(stay))
	}
}

// embeds reports whether a pattern matches a file or one of its folders.
func embeds(pattern, file string) bool {
	isMatch, _ := path.Match(pattern, file)
	return isMatch || strings.Contains(file, "/") && embeds(pattern, path.Dir(file))
}

func isGenerated(file string) bool {
	if path.Ext(file) != ".go" {
		return false
	}
	syntax, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.PackageClauseOnly|parser.ParseComments)
	return err == nil && ast.IsGenerated(syntax)
}

func namedFiles(files []string) string {
	slices.Sort(files)
	files = slices.Compact(files)
	named := strings.Join(files[:min(len(files), namedMax)], ", ")
	if len(files) > namedMax {
		named += fmt.Sprintf(" and %d more", len(files)-namedMax)
	}
	return named
}

func reportExcluded(files []string, areHidden bool) {
	named := namedFiles(files)
	const hint = "name those that are needed in `include` under `[app]` in dhow.toml"
	switch {
	case len(files) == 0:
	case areHidden:
		fmt.Fprintf(os.Stderr, "note: not compiled in, because of .dockerignore or `sources`: %s\nhint: %s\n", named, hint)
	default:
		fmt.Fprintf(os.Stderr, "warning: compiled in, although Docker ignores them: %s\n"+
			"hint: to leave them out, set `sources = [\".\"]` under `[build]` in dhow.toml, and %s\n", named, hint)
	}
}
