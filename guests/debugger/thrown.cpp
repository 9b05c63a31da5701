// Throws and catches two exceptions.
void fail(int code) { throw code; }

int main()
{
    for (int code = 1; code <= 2; code++) {
        try {
            fail(code);
        } catch (int) {
        }
    }
}
