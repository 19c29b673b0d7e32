/* The hashes of rolling.py, which explains them, at the speed of memory.
 * Limited API: one build serves every Python from 3.11 on. */
#define Py_LIMITED_API 0x030b0000
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdint.h>
#include <string.h>

#define WINDOW 16
#define DEGREE 53
#define POLYNOMIAL 0x3DF305DFB2A805ULL

static uint64_t out_table[256], mod_table[256];

/* Multiply by x, modulo the polynomial. */
static uint64_t times_x(uint64_t value) {
    value <<= 1;
    return value >> DEGREE & 1 ? value ^ POLYNOMIAL : value;
}

static void fill_tables(void) {
    for (unsigned byte = 0; byte < 256; byte++) {
        uint64_t leaving = byte, reduced = byte;
        for (int bit = 0; bit < 8 * (WINDOW - 1); bit++) leaving = times_x(leaving);
        for (int bit = 0; bit < DEGREE; bit++) reduced = times_x(reduced);
        out_table[byte] = leaving;
        mod_table[byte] = reduced | (uint64_t)byte << DEGREE;
    }
}

static inline uint64_t entered(uint64_t digest, uint8_t byte) {
    return (digest << 8 | byte) ^ mod_table[digest >> (DEGREE - 8)];
}

static Py_ssize_t rabin_cut(const uint8_t *data, Py_ssize_t length, Py_ssize_t smallest,
                            Py_ssize_t largest, uint64_t mask) {
    Py_ssize_t end = length < largest ? length : largest;
    Py_ssize_t at = smallest - WINDOW;
    uint64_t digest = 0;
    if (end < smallest) return end;
    for (; at < smallest; at++) digest = entered(digest, data[at]);
    while ((digest & mask) != 0 && at < end) {
        digest = entered(digest ^ out_table[data[at - WINDOW]], data[at]);
        at++;
    }
    return at;
}

static int from_start(const Py_buffer *view, Py_ssize_t start) {
    if (start >= 0 && start <= view->len) return 1;
    PyErr_SetString(PyExc_ValueError, "start lies outside the data");
    return 0;
}

static PyObject *rabin(PyObject *self, PyObject *args) {
    Py_buffer view;
    Py_ssize_t start, smallest, largest, end;
    unsigned long long mask;
    PyObject *result = NULL;
    if (!PyArg_ParseTuple(args, "y*nnnK", &view, &start, &smallest, &largest, &mask)) return NULL;
    if (from_start(&view, start)) {
        if (smallest < WINDOW || largest < smallest) {
            PyErr_SetString(PyExc_ValueError, "sizes are out of range");
        } else {
            Py_BEGIN_ALLOW_THREADS
            end = rabin_cut((const uint8_t *)view.buf + start, view.len - start, smallest,
                            largest, mask);
            Py_END_ALLOW_THREADS
            result = PyLong_FromSsize_t(start + end);
        }
    }
    PyBuffer_Release(&view);
    return result;
}

#define C1 0x87c37b91114253d5ULL
#define C2 0x4cf5ad432745937fULL

static inline uint64_t spun(uint64_t word, int by) { return word << by | word >> (64 - by); }
static inline uint64_t mixed_one(uint64_t word) { return spun(word * C1, 31) * C2; }
static inline uint64_t mixed_two(uint64_t word) { return spun(word * C2, 33) * C1; }

static uint64_t little_endian(const uint8_t *data, Py_ssize_t length) {
    uint64_t word = 0;
    for (Py_ssize_t i = length < 8 ? length : 8; i-- > 0;) word = word << 8 | data[i];
    return word;
}

static uint64_t finished(uint64_t word) {
    word = (word ^ word >> 33) * 0xff51afd7ed558ccdULL;
    word = (word ^ word >> 33) * 0xc4ceb9fe1a85ec53ULL;
    return word ^ word >> 33;
}

static uint64_t murmur3_hash(const uint8_t *data, Py_ssize_t length) {
    uint64_t one = 0, two = 0;
    Py_ssize_t at = 0, left = length % 16;
    for (; at + 16 <= length; at += 16) {
        one = spun(one ^ mixed_one(little_endian(data + at, 8)), 27);
        one = (one + two) * 5 + 0x52dce729;
        two = spun(two ^ mixed_two(little_endian(data + at + 8, 8)), 31);
        two = (two + one) * 5 + 0x38495ab5;
    }
    if (left > 8) two ^= mixed_two(little_endian(data + at + 8, left - 8));
    one ^= mixed_one(little_endian(data + at, left));
    one ^= (uint64_t)length;
    two ^= (uint64_t)length;
    one += two;
    two += one;
    return finished(one) + finished(two);
}

static PyObject *murmur3(PyObject *self, PyObject *args) {
    Py_buffer view;
    uint64_t hash;
    if (!PyArg_ParseTuple(args, "y*", &view)) return NULL;
    hash = murmur3_hash(view.buf, view.len);
    PyBuffer_Release(&view);
    return PyLong_FromUnsignedLongLong(hash);
}

static PyMethodDef methods[] = {
    {"rabin", rabin, METH_VARARGS, "rabin(data, start, smallest, largest, mask) -> end"},
    {"murmur3", murmur3, METH_VARARGS, "murmur3(data) -> 64 bits"},
    {NULL, NULL, 0, NULL},
};

static struct PyModuleDef module = {PyModuleDef_HEAD_INIT, "_rolling", NULL, -1, methods};

PyMODINIT_FUNC PyInit__rolling(void) {
    fill_tables();
    return PyModule_Create(&module);
}
