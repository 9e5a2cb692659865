package peers

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAliases(t *testing.T) {
	for _, test := range []struct {
		a, b  string
		alias bool
	}{
		{"jdbc:mysql://db:3306/shop", "jdbc:mariadb://db:3306/shop", true},
		{"jdbc:mysql://db:3306/shop", "jdbc:mariadb://DB/shop", true},
		{"jdbc:postgresql://[::1]:5432/shop", "jdbc:postgresql://[::1]/shop", true},
		{"jdbc:mysql://db:3306/shop", "jdbc:mysql://db:3306/shop", false},
		{"jdbc:mysql://db:3307/shop", "jdbc:mariadb://db/shop", false},
		{"jdbc:mysql://db:3306/shop", "jdbc:mysql://db:3306/Shop", false},
		{"jdbc:mysql://db:3306/shop", "jdbc:postgresql://db:3306/shop", false},
		{"jdbc:postgresql://db/shop?currentSchema=a", "jdbc:postgresql://db/shop?currentSchema=b", false},
	} {
		w := newWorld()
		w.rm(t, "go", "10.0.0.1:1", test.a).Close()
		r := w.rm(t, "java", "10.0.0.2:1", test.b).registry
		require.Equal(t, test.alias, slices.Contains(r.Aliases(test.a), test.b), test)
		require.Equal(t, test.alias, slices.Contains(r.Aliases(test.b), test.a), test)
	}
}
