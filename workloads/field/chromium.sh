# Prints a page after its script has run. The arguments are further options for Chromium.
# $URL names another page.
export DBUS_SESSION_BUS_ADDRESS=disabled: DBUS_SYSTEM_BUS_ADDRESS=disabled:
page='<script>let sum = 0; for (let n = 0; n < 1e6; n++) sum += n; document.write("sum " + sum)</script>'
rm -rf profile
exec chromium --headless --disable-gpu --disable-quic --no-first-run --disable-background-networking \
    --disable-component-update --disable-sync --host-resolver-rules='MAP * ~NOTFOUND' --user-data-dir=profile \
    "$@" --dump-dom "${URL:-data:text/html,$page}"
