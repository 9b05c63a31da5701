// A library of assertions for panics_test.go.
package panics

import (
	"reflect"
	"testing"
)

//go:noinline
func fail(t testing.TB, values ...any) { t.Error(values...) }

//go:noinline
func equal(t testing.TB, expected, actual any) {
	if !reflect.DeepEqual(expected, actual) {
		fail(t, expected, actual)
	}
}

//go:noinline
func holds(t testing.TB, condition bool) {
	if !condition {
		if helper, ok := t.(interface{ Parallel() }); ok && helper != nil {
			t.Helper()
		}
		fail(t)
		t.FailNow()
	}
}
