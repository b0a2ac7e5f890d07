// Reads and edits Go source files. No edit changes a line number.

package main

import (
	"cmp"
	"go/ast"
	"go/build/constraint"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

type set = map[string]bool

// source is a parsed file with pending edits.
type source struct {
	path, text string
	syntax     *ast.File
	insertions map[token.Pos]string
}

// declaration is a name in a package's scope. That of a method is `Type.Method`.
type declaration struct {
	name     string
	position token.Pos
	function *ast.FuncDecl
}

var constraintLine = regexp.MustCompile(`(?m)^//(go:| ?\+)build .*`)

// parse ignores syntax errors, which the compiler reports.
func parse(path, text string) *source {
	text = strings.TrimPrefix(text, "\ufeff")
	syntax, _ := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	return &source{path, text, syntax, map[token.Pos]string{}}
}

func load(path string) *source {
	return parse(path, string(must(os.ReadFile(path))))
}

// overlaid returns a file's text as the compiler will see it.
func overlaid(path string) string {
	return string(must(os.ReadFile(cmp.Or(overlay[path], path))))
}

func (s *source) declarations() (found []declaration) {
	note := func(prefix string, name *ast.Ident, function *ast.FuncDecl) {
		if name.Name != "_" {
			found = append(found, declaration{prefix + name.Name, name.Pos(), function})
		}
	}
	ast.Inspect(s.syntax, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.File, *ast.GenDecl:
			return true
		case *ast.FuncDecl:
			receiver := ""
			if node.Recv.NumFields() > 0 {
				receiver = strings.TrimPrefix(s.textOf(node.Recv.List[0].Type), "*") + "."
			}
			note(receiver, node.Name, node)
		case *ast.TypeSpec:
			note("", node.Name, nil)
		case *ast.ValueSpec:
			for _, name := range node.Names {
				note("", name, nil)
			}
		}
		return false
	})
	return found
}

// names returns what the files declare. It omits `init`, which conflicts with nothing.
func names(files ...*source) set {
	found := set{}
	for _, file := range files {
		for _, d := range file.declarations() {
			found[d.name] = true
		}
	}
	delete(found, "init")
	return found
}

// declaresAny reports whether the file declares one of the names, also as a method or a field.
func (s *source) declaresAny(wanted []string) bool {
	for node := range ast.Preorder(s.syntax) {
		if structure, isStruct := node.(*ast.StructType); isStruct {
			for _, field := range structure.Fields.List {
				if slices.ContainsFunc(field.Names, func(name *ast.Ident) bool { return slices.Contains(wanted, name.Name) }) {
					return true
				}
			}
		}
	}
	return slices.ContainsFunc(s.declarations(), func(d declaration) bool {
		return slices.Contains(wanted, d.name[strings.LastIndex(d.name, ".")+1:])
	})
}

// rename makes room for other declarations of the names. Unlike removal, it leaves every import in use.
func (s *source) rename(taken set, prefix string) {
	for _, d := range s.declarations() {
		if taken[d.name] {
			s.insertions[d.position] = prefix
		}
	}
}

func (s *source) textOf(node ast.Node) string {
	end := min(max(int(node.End())-1, 0), len(s.text))
	return s.text[min(max(int(node.Pos())-1, 0), end):end]
}

func (s *source) imports(path string) bool {
	return slices.ContainsFunc(s.syntax.Imports, func(spec *ast.ImportSpec) bool { return spec.Path.Value == `"`+path+`"` })
}

// header returns the text before the package clause, where the build constraints are.
func (s *source) header() string {
	return s.text[:max(s.syntax.Package-1, 0)]
}

func (s *source) edited() string {
	var text strings.Builder
	done := 0
	for _, position := range slices.Sorted(maps.Keys(s.insertions)) {
		text.WriteString(s.text[done:position-1] + s.insertions[position])
		done = int(position) - 1
	}
	return text.String() + s.text[done:]
}

// enable adds the edited file to a package's directory, with a name and a constraint that exclude no system.
func (s *source) enable(directory string) {
	header := s.header()
	// A path through a link in the project would keep projects from sharing the build cache.
	text := "//line " + must(filepath.EvalSymlinks(s.path)) + ":1:1\n" + constraintLine.ReplaceAllString(header, "//") + s.edited()[len(header):]
	// A constraint also sets the file's version of the language.
	if condition, err := constraint.Parse(constraintLine.FindString(header)); err == nil && constraint.GoVersion(condition) != "" {
		text = "//go:build " + constraint.GoVersion(condition) + "\n\n" + text
	}
	replaceFile(filepath.Join(directory, strings.Replace(filepath.Base(s.path), ".", "_dhow.", 1)), text)
}
