package peers

import (
	"fmt"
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

func TestNamesOfOneDatabaseAreAliases(t *testing.T) {
	const direct, proxied, ofJava = "jdbc:mysql://db:3306/shop", "jdbc:mysql://proxy:6033/shop", "jdbc:mariadb://db/shop"
	steps := []func(w *world){
		func(w *world) { w.RememberDatabase(direct, "x") },
		func(w *world) { w.RememberDatabase(proxied, "x") },
		func(w *world) { w.RememberDatabase(ofJava, "") },
	}
	for first := range steps {
		w := newWorld()
		for i := range steps {
			steps[(first+i)%len(steps)](w)
		}
		w.RememberDatabase(direct, "restarted")
		w.RememberDatabase("jdbc:mysql://db:3306/other", "")
		require.ElementsMatch(t, []string{direct, ofJava}, w.Aliases(proxied))
		require.ElementsMatch(t, []string{direct, proxied}, w.Aliases(ofJava))
	}
}

func TestANameForTwoDatabasesDoesNotJoinThem(t *testing.T) {
	w := newWorld()
	for _, namespace := range []string{"test", "live"} {
		w.RememberDatabase("db", namespace)
		w.RememberDatabase("db."+namespace, namespace)
	}
	require.Equal(t, []string{"db"}, w.Aliases("db.live"))
}

func TestAliasesAreBounded(t *testing.T) {
	w := newWorld()
	for i := range 100 {
		w.RememberDatabase("db", fmt.Sprint(i))
		w.RememberDatabase(fmt.Sprint("clone", i), fmt.Sprint(i))
	}
	require.Len(t, w.Aliases("db"), maxAliases)
}
