"""What differs between Linux, macOS and Windows.

Other packages call these functions for whatever takes more than a test of the system's name. This
package imports nothing else of dpip except `backoff` and `errors`. Most functions report failures
as OSError.
"""
