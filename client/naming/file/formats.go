package file

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/qiao-tx/qiao/internal/textfile"
)

// parseProperties reads a Java .properties file.
func parseProperties(text string) (map[string]string, error) {
	values := make(map[string]string)
	lines := strings.Split(strings.ReplaceAll(text, "\r\n", "\n"), "\n")
	for i := 0; i < len(lines); i++ {
		line := strings.TrimLeft(lines[i], " \t\f")
		firstLine := i
		for continuesOnNextLine(line) && i+1 < len(lines) {
			i++
			line = line[:len(line)-1] + strings.TrimLeft(lines[i], " \t\f")
		}
		if isBlankOrComment(line) {
			continue
		}
		key, value, err := splitProperty(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", firstLine+1, err)
		}
		values[key] = value
	}
	return values, nil
}

// isBlankOrComment reports whether a line has no setting. Its leading white space must already be trimmed.
func isBlankOrComment(line string) bool {
	return line == "" || line[0] == '#' || line[0] == '!'
}

// continuesOnNextLine reports whether a line continues on the next line, because it ends in an odd number of backslashes. A
// comment line never continues.
func continuesOnNextLine(line string) bool {
	if isBlankOrComment(line) {
		return false
	}
	trailingBackslashes := len(line) - len(strings.TrimRight(line, `\`))
	return trailingBackslashes%2 == 1
}

// splitProperty splits a line into key and value at the first unescaped =, : or white space.
func splitProperty(line string) (key, value string, err error) {
	end := 0
	for end < len(line) && strings.IndexByte("=: \t\f", line[end]) < 0 {
		if line[end] == '\\' {
			end++ // Skip the escaped character.
		}
		end++
	}
	end = min(end, len(line))

	rest := strings.TrimLeft(line[end:], " \t\f")
	if rest != "" && (rest[0] == '=' || rest[0] == ':') {
		rest = strings.TrimLeft(rest[1:], " \t\f")
	}

	key, err = unescape(line[:end])
	if err != nil {
		return "", "", err
	}
	value, err = unescape(strings.TrimRight(rest, " \t\f"))
	return key, value, err
}

// unescape replaces each Unicode escape, such as \u6865, with its character, and removes the backslash from any other
// escape sequence.
func unescape(text string) (string, error) {
	var plain strings.Builder
	for i := 0; i < len(text); i++ {
		if text[i] != '\\' || i+1 == len(text) {
			plain.WriteByte(text[i])
			continue
		}
		i++
		if text[i] != 'u' {
			plain.WriteByte(text[i]) // Escapes such as \t are not translated, because no setting uses them.
			continue
		}
		if i+5 > len(text) {
			return "", errors.New(`after \u want four digits`)
		}
		n, err := strconv.ParseUint(text[i+1:i+5], 16, 16)
		if err != nil {
			return "", errors.New(`after \u want four digits`)
		}
		plain.WriteRune(rune(n))
		i += 4
	}
	return plain.String(), nil
}

// parseYAML parses a YAML file. The file may hold several documents, such as Spring Boot's profiles. The first document
// that sets a key wins.
func parseYAML(text string) (map[string]string, error) {
	values := make(map[string]string)
	decoder := yaml.NewDecoder(bytes.NewReader([]byte(text)))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return values, nil
		}
		if err != nil {
			return nil, fmt.Errorf("%w%s", err, textfile.YAMLHint([]byte(text), err))
		}
		for _, root := range document.Content {
			if err := flatten(values, "", root, 0); err != nil {
				return nil, err
			}
		}
	}
}

// flatten adds the scalars below node to values, under dotted keys. It skips lists and aliases, because the settings
// that this package looks for are neither.
func flatten(values map[string]string, prefix string, node *yaml.Node, depth int) error {
	if depth > maxDepth {
		return fmt.Errorf("line %d: keys are nested more than %d deep", node.Line, maxDepth)
	}
	if len(prefix) > maxKeyLength {
		return fmt.Errorf("line %d: a key of %d bytes", node.Line, len(prefix))
	}
	if node.Kind == yaml.ScalarNode && node.Tag != "!!null" && values[prefix] == "" {
		values[prefix] = strings.TrimSpace(node.Value)
	}
	if node.Kind != yaml.MappingNode {
		return nil
	}
	// The content of a mapping alternates between keys and values.
	for i := 0; i+1 < len(node.Content); i += 2 {
		key := node.Content[i].Value
		if prefix != "" {
			key = prefix + "." + key
		}
		if err := flatten(values, key, node.Content[i+1], depth+1); err != nil {
			return err
		}
	}
	return nil
}

func sortedKeys(m map[string]string) []string { return slices.Sorted(maps.Keys(m)) }
