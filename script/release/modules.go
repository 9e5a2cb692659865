package main

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/mod/modfile"
)

// rootModule is the path of Qiao's root module.
const rootModule = "github.com/qiao-tx/qiao"

// module is one Go module of the repository, with its parsed go.mod.
type module struct {
	dir  string // relative to the repository; "." for the root module
	file *modfile.File
}

// findModules parses every go.mod that Git tracks, except for the files in testdata directories.
func findModules(ctx context.Context, root string) ([]module, error) {
	list, err := output(ctx, root, "git", "ls-files", "go.mod", "*/go.mod")
	if err != nil {
		return nil, err
	}
	var modules []module
	for _, name := range strings.Fields(list) {
		if strings.Contains(name, "testdata/") {
			continue
		}
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			return nil, err
		}
		file, err := modfile.Parse(name, text, nil)
		if err != nil {
			return nil, err
		}
		modules = append(modules, module{path.Dir(name), file})
	}
	return modules, nil
}

// isPublic reports whether users download the module, so that it needs a tag. The modules below test, samples and script
// are used only inside the repository, where replace directives locate them.
func (m module) isPublic() bool {
	first, _, _ := strings.Cut(m.dir, "/")
	return first != "test" && first != "samples" && first != "script"
}

// tagName returns the Git tag under which Go looks for a version of the module, such as "client/rocketmq/v1.2.3".
func (m module) tagName(version string) string { return path.Join(m.dir, version) }

// requireVersion updates the go.mod files so that Qiao's modules require each other at the given version. It returns the
// files that it has changed.
//
// Inside the repository, replace directives connect the modules. But Go ignores these directives in a downloaded
// module, and uses the required version.
func requireVersion(root string, modules []module, version string) (changed []string, err error) {
	for _, m := range modules {
		before := modfile.Format(m.file.Syntax)
		for _, r := range m.file.Require {
			if r.Mod.Path == rootModule || strings.HasPrefix(r.Mod.Path, rootModule+"/") {
				if err := m.file.AddRequire(r.Mod.Path, version); err != nil {
					return nil, err
				}
			}
		}
		after := modfile.Format(m.file.Syntax)
		if string(before) == string(after) {
			continue
		}
		name := path.Join(m.dir, "go.mod")
		if err := os.WriteFile(filepath.Join(root, name), after, 0o644); err != nil {
			return nil, err
		}
		changed = append(changed, name)
	}
	return changed, nil
}

// tagRelease commits the version in every go.mod, and tags this commit for each public module.
func tagRelease(ctx context.Context, root, version string) error {
	dirty, err := output(ctx, root, "git", "status", "--porcelain")
	if err != nil {
		return err
	}
	if dirty != "" {
		return fmt.Errorf("commit or stash these first:\n%s", dirty)
	}
	modules, err := findModules(ctx, root)
	if err != nil {
		return err
	}
	existingTags, err := output(ctx, root, "git", "tag", "--list", version, "*/"+version)
	if err != nil {
		return err
	}
	if existingTags != "" {
		return fmt.Errorf("%s is tagged already; a version that somebody may have fetched cannot change: choose the next one", version)
	}
	changed, err := requireVersion(root, modules, version)
	if err != nil {
		return err
	}
	if len(changed) > 0 {
		if _, err := output(ctx, root, "git", append([]string{"commit", "--quiet", "-m", "Release " + version, "--"}, changed...)...); err != nil {
			return fmt.Errorf("%w\nput that right, then: git checkout -- %s, and again", err, strings.Join(changed, " "))
		}
	}
	for _, m := range modules {
		if !m.isPublic() {
			continue
		}
		if _, err := output(ctx, root, "git", "tag", "-a", "-m", "Release "+version, m.tagName(version)); err != nil {
			return err
		}
		fmt.Println("tagged", m.tagName(version))
	}
	fmt.Printf("next: make release VERSION=%s, then git push --follow-tags\n", version)
	return nil
}
