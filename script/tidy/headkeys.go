package tidy

import (
	"go/ast"
	"strings"
)

// headKeys returns the names and the quoted values of package protocol's Head
// constants. They are the keys of the head map, the key-value headers of a Seata
// message.
func (t *checker) headKeys() map[string]bool {
	keys := map[string]bool{}
	if t.packages["protocol"] == nil {
		return keys
	}
	for _, file := range t.packages["protocol"].files {
		for n := range ast.Preorder(file.ast) {
			spec, ok := n.(*ast.ValueSpec)
			if !ok || len(spec.Values) != 1 {
				continue
			}
			name := spec.Names[0].Name
			if !strings.HasPrefix(name, "Head") {
				continue
			}
			keys[name] = true
			// Leave out the value "qiao", because that string also occurs with other meanings.
			if value, ok := spec.Values[0].(*ast.BasicLit); ok && value.Value != `"qiao"` {
				keys[value.Value] = true
			}
		}
	}
	return keys
}

// checkHeadKeys reports uses of the keys of the head map outside protocol/ext and protocol/keys.go. The head map holds
// the key-value headers of a Seata message. Other packages must access it through the types of protocol/ext.
func (t *checker) checkHeadKeys(file sourceFile, keys map[string]bool) {
	if strings.HasPrefix(file.name, "protocol/ext/") || file.name == "protocol/keys.go" {
		return
	}
	for n := range ast.Preorder(file.ast) {
		var word string
		switch n := n.(type) {
		case *ast.Ident:
			word = n.Name
		case *ast.BasicLit:
			word = n.Value
		}
		if keys[word] {
			t.report(file.name, t.line(n.Pos()), "head", "%s is a key of the head map: use a type of protocol/ext", word)
		}
	}
}
